-- Fragments for the modules that wrap a built-in function. `parameters` is a list of types in parentheses.

-- @define rename_built_in(name, parameters)
-- A built-in function cannot be replaced, but it can be renamed. These statements give it the suffix `_here`, so that a
-- wrapper can take its name.
DO $do$
BEGIN
  IF to_regprocedure('pg_catalog.{{name}}_here{{parameters}}') IS NULL THEN
    {{note_new_wrapper({{name}}{{parameters}})}}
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
  {{return_privileges({{name}}{{parameters}}, {{name}}_here{{parameters}})}}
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
CREATE OR REPLACE FUNCTION pg_catalog.{{name}}_here{{parameters}} RETURNS {{result}} LANGUAGE internal AS '{{name}}';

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

-- @define displace_built_in(name, parameters, result, symbol)
-- Like rename_built_in(), for a wrapper that views, rules and defaults must call even if they are older than the
-- installation. The wrapper finds the C code in a copy with the suffix `_internal`. forward_displaced() must follow it.
{{rename_built_in({{name}}, {{parameters}})}}

CREATE OR REPLACE FUNCTION pg_catalog.{{name}}_internal{{parameters}} RETURNS {{result}}
LANGUAGE internal AS '{{symbol}}';

-- @define forward_displaced(name, parameters, result, values)
-- Older objects have the OID of the renamed function, and their dumps have its name. It gets an SQL body that leads to
-- the wrapper, as after keep_original(). After a downgrade, however, the wrapper of 0.10 calls it and needs the C code.
-- A further function makes that choice, because a body that uses a parameter twice is not always inlined.
CREATE OR REPLACE FUNCTION pg_catalog.{{name}}_forward{{parameters}} RETURNS {{result}}
LANGUAGE sql AS $function$
  SELECT CASE WHEN pg_catalog.pg_get_functiondef(pg_catalog.to_regprocedure('pg_catalog.{{name}}{{parameters}}'))
      OPERATOR(pg_catalog.~) '{{name}}_internal'
    THEN pg_catalog.{{name}}{{values}} ELSE pg_catalog.{{name}}_internal{{values}} END
$function$;

CREATE OR REPLACE FUNCTION pg_catalog.{{name}}_here{{parameters}} RETURNS {{result}}
LANGUAGE sql AS 'SELECT pg_catalog.{{name}}_forward{{values}}';

-- @define restore_displaced(name, parameters, result, symbol)
-- Reverts displace_built_in(). A wrapper that stays still needs the other functions.
{{restore_built_in({{name}}, {{parameters}})}}

DO $do$
BEGIN
  IF to_regprocedure('pg_catalog.{{name}}_internal{{parameters}}') IS NULL
    OR to_regprocedure('pg_catalog.{{name}}_here{{parameters}}') IS NOT NULL THEN RETURN; END IF;
  CREATE OR REPLACE FUNCTION pg_catalog.{{name}}{{parameters}} RETURNS {{result}} LANGUAGE internal AS '{{symbol}}';
  BEGIN
    DROP FUNCTION pg_catalog.{{name}}_forward{{parameters}}, pg_catalog.{{name}}_internal{{parameters}};
  EXCEPTION WHEN dependent_objects_still_exist THEN
    RAISE WARNING '{{name}}_forward() and {{name}}_internal() remain because other objects depend on them';
  END;
END
$do$;
