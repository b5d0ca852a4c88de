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

-- @define keep_original(name, parameters, result)
-- Makes the C code of a built-in function available under the suffix `_here`. The function itself can then get an SQL
-- body, which the planner inlines. Unlike a wrapper, it keeps its OID, so that older defaults and views get the new
-- behavior too. It must not be declared STRICT, or a body with CASE would not be inlined.
{{copy_code({{name}}, {{parameters}}, {{result}}, {{name}})}}

-- @define copy_code(name, parameters, result, symbol)
CREATE OR REPLACE FUNCTION pg_catalog.{{name}}_here{{parameters}} RETURNS {{result}} LANGUAGE internal AS '{{symbol}}';
DO $do$
DECLARE
  original regprocedure := 'pg_catalog.{{name}}_here{{parameters}}';
  grantee regrole;
BEGIN
  -- Undo the database's default privileges, which pg_dump would reproduce.
  FOR grantee IN
    SELECT x.grantee FROM pg_proc p, aclexplode(p.proacl) x WHERE p.oid = original AND x.grantee NOT IN (0, p.proowner)
  LOOP
    EXECUTE format('REVOKE ALL ON FUNCTION %s FROM %s CASCADE', original, grantee);
  END LOOP;
  IF NOT has_function_privilege('public', original, 'EXECUTE') THEN
    EXECUTE format('GRANT EXECUTE ON FUNCTION %s TO PUBLIC', original);
  END IF;
END
$do$;

-- @define restore_original(name, parameters, result)
-- Reverts keep_original(). The copy stays if a user's object depends on it.
DO $do$
BEGIN
  IF to_regprocedure('pg_catalog.{{name}}_here{{parameters}}') IS NULL THEN RETURN; END IF;
  CREATE OR REPLACE FUNCTION pg_catalog.{{name}}{{parameters}} RETURNS {{result}} LANGUAGE internal AS '{{name}}';
  BEGIN
    DROP FUNCTION pg_catalog.{{name}}_here{{parameters}};
  EXCEPTION WHEN dependent_objects_still_exist THEN
    RAISE WARNING '{{name}}_here() remains because other objects depend on it';
  END;
END
$do$;

-- @define displace_built_in(oid, name, parameters, result, symbol)
-- Frees the name of a built-in function for a wrapper. Views, rules and defaults that are older than the installation
-- have the function's OID. It therefore gets the suffix `_original`, and must then get an SQL body that calls the
-- wrapper, as after keep_original(). A copy with the suffix `_here` has the C code.
DO $do$
BEGIN
  IF (SELECT p.proname FROM pg_proc p WHERE p.oid = {{oid}}) <> '{{name}}_original' THEN
    EXECUTE format('ALTER FUNCTION %s RENAME TO {{name}}_original', {{oid}}::regprocedure);
  END IF;
END
$do$;

{{copy_code({{name}}, {{parameters}}, {{result}}, {{symbol}})}}

-- @define restore_displaced(name, parameters, result, symbol)
-- Reverts displace_built_in(), and drops the wrapper.
DO $do$
BEGIN
  IF to_regprocedure('pg_catalog.{{name}}_original{{parameters}}') IS NULL THEN RETURN; END IF;
  DROP FUNCTION pg_catalog.{{name}}_here{{parameters}};
  ALTER FUNCTION pg_catalog.{{name}}_original{{parameters}} RENAME TO {{name}}_here;
  CREATE OR REPLACE FUNCTION pg_catalog.{{name}}_here{{parameters}} RETURNS {{result}}
  LANGUAGE internal AS '{{symbol}}';
EXCEPTION WHEN dependent_objects_still_exist THEN
  RAISE WARNING '{{name}}_original() remains because other objects depend on {{name}}_here()';
END
$do$;

{{restore_built_in({{name}}, {{parameters}})}}
