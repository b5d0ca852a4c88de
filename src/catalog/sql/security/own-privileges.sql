-- Revokes access to schema `multimaster` from all roles but superusers. The `grants` sections of the modules then grant
-- access to individual objects.
--
-- A database's default privileges can give any role any privilege on a new object, so all privileges are revoked.
-- `pg_read_all_data` and `pg_write_all_data` need no privileges, but they are subject to row security. The tables
-- therefore get row security without policies, which hides all rows. That does not make pg_dump fail, because dumps
-- leave these tables out (base/own-objects.sql).

-- @install

DO $do$
DECLARE
  grantees text := concat_ws(', ', 'PUBLIC', (
    SELECT string_agg(DISTINCT x.grantee::regrole::text, ', ') FROM (
      SELECT n.nspowner, n.nspacl FROM pg_namespace n WHERE n.nspname = 'multimaster'
      UNION ALL SELECT c.relowner, c.relacl FROM pg_class c WHERE c.relnamespace = 'multimaster'::regnamespace
      UNION ALL SELECT p.proowner, p.proacl FROM pg_proc p WHERE p.pronamespace = 'multimaster'::regnamespace
    ) o (owner, privileges), aclexplode(o.privileges) x WHERE x.grantee NOT IN (0, o.owner)));
  objects text;
BEGIN
  FOR objects IN
    VALUES ('SCHEMA multimaster'), ('ALL ROUTINES IN SCHEMA multimaster')
    -- REVOKE always updates a table's row in pg_class, and would wait for a prepared transaction that has done so.
    UNION ALL SELECT 'TABLE ' || c.oid::regclass FROM pg_class c
    WHERE c.relnamespace = 'multimaster'::regnamespace AND c.relkind IN ('r', 'v')
      AND (EXISTS (SELECT FROM aclexplode(c.relacl) x WHERE x.grantee <> c.relowner)
        OR EXISTS (SELECT FROM pg_attribute a WHERE a.attrelid = c.oid AND a.attacl IS NOT NULL))
  LOOP
    EXECUTE format('REVOKE ALL ON %s FROM %s CASCADE', objects, grantees);
  END LOOP;
END
$do$;

-- Row security is enabled directly in pg_class. ALTER TABLE would wait for prepared transactions that have used a
-- table, and those can end only after the installation.
UPDATE pg_class SET relrowsecurity = true
WHERE relnamespace = 'multimaster'::regnamespace AND relkind = 'r' AND NOT relrowsecurity;
