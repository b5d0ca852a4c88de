-- Fragments for the modules that wrap a built-in function. `parameters` is a list of types in parentheses.

-- @define rename_built_in(name, parameters)
-- A built-in function cannot be replaced, but it can be renamed. These statements give it the suffix `_here`, so that a
-- wrapper can take its name.
DO $do$
BEGIN
  IF to_regprocedure('pg_catalog.{{name}}_here{{parameters}}') IS NULL THEN
    ALTER FUNCTION pg_catalog.{{name}}{{parameters}} RENAME TO {{name}}_here;
  END IF;
END
$do$;

-- @define restore_built_in(name, parameters)
-- Drops the wrapper and restores the built-in function's name. If a user's object depends on the wrapper, the wrapper
-- stays; without the proxy it behaves like the original.
DO $do$
BEGIN
  IF to_regprocedure('pg_catalog.{{name}}_here{{parameters}}') IS NULL THEN RETURN; END IF;
  DROP FUNCTION pg_catalog.{{name}}{{parameters}};
  ALTER FUNCTION pg_catalog.{{name}}_here{{parameters}} RENAME TO {{name}};
EXCEPTION WHEN dependent_objects_still_exist THEN
  RAISE WARNING '{{name}}() remains a wrapper because other objects depend on it';
END
$do$;
