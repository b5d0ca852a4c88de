-- Closes schema `multimaster` to every role but superusers. The `grants` of the modules then open single objects.
--
-- A database's default privileges can give any role any privilege on a new object, so all privileges are revoked.
-- `pg_read_all_data` and `pg_write_all_data` need no privileges, but they are subject to row security, and a table
-- without policies has no rows for them. Dumps leave these tables out (base/own-objects.sql), so pg_dump does not mind.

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
  FOREACH objects IN ARRAY ARRAY['SCHEMA', 'ALL TABLES IN SCHEMA', 'ALL ROUTINES IN SCHEMA'] LOOP
    EXECUTE format('REVOKE ALL ON %s multimaster FROM %s CASCADE', objects, grantees);
  END LOOP;
END
$do$;

-- ALTER TABLE would wait for prepared transactions that have used a table, and those can end only after the
-- installation.
UPDATE pg_class SET relrowsecurity = true
WHERE relnamespace = 'multimaster'::regnamespace AND relkind = 'r' AND NOT relrowsecurity;
