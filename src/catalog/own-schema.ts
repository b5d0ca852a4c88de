/**
 * A condition that is true if schema `multimaster` exists, and a superuser owns it.
 *
 * Before the installation and after `pgmm leave`, an ordinary role can create a schema of that name, with views and
 * functions that have the names of the proxy's objects. A superuser that used them would run that role's code.
 */
export const HAS_OWN_SCHEMA = `EXISTS (
  SELECT FROM pg_catalog.pg_namespace n JOIN pg_catalog.pg_roles r ON r.oid OPERATOR(pg_catalog.=) n.nspowner
  WHERE n.nspname OPERATOR(pg_catalog.=) 'multimaster' AND r.rolsuper)`;

/** Returns a condition that is true if the proxy's table of this name is installed. */
export const hasOwnTable = (name: string): string =>
  `(${HAS_OWN_SCHEMA} AND pg_catalog.to_regclass('multimaster.${name}') IS NOT NULL)`;

/** Raises an error if schema `multimaster` exists, and its owner is not a superuser. */
export const REFUSE_FOREIGN_SCHEMA = `
DO $do$ BEGIN
  IF pg_catalog.to_regnamespace('multimaster') IS NOT NULL AND NOT ${HAS_OWN_SCHEMA} THEN
    RAISE insufficient_privilege USING MESSAGE = pg_catalog.format(
      'the owner of schema multimaster in database "%s" is not a superuser: '
      'if pgmm once connected as that role, make it a superuser again; otherwise rename the schema',
      pg_catalog.current_database());
  END IF;
END $do$`;
