// The usual scripts for a new role loop over all schemas, which includes the proxy's.
import { afterAll, beforeAll, expect, it } from 'vitest';
import { useDatabase } from '../support/fixture.ts';

const c = useDatabase({ asSuperuser: true });
const ROLE = 'in_all_schemas';

const inAllSchemas = (command: string): string => `DO $$ DECLARE s name; BEGIN
  FOR s IN SELECT nspname FROM pg_namespace WHERE nspname !~ '^pg_' AND nspname <> 'information_schema' LOOP
    EXECUTE format('${command}', s);
  END LOOP; END $$`;

const OWN_PRIVILEGES = `SELECT count(*)::int, md5(string_agg(concat(name, item), '' ORDER BY name, item::text)) FROM (
    SELECT relname::text, coalesce(relacl, acldefault(CASE relkind WHEN 'S' THEN 's' ELSE 'r' END::"char", relowner))
    FROM pg_class WHERE relnamespace = 'multimaster'::regnamespace AND relkind IN ('r', 'v', 'S')
    UNION ALL SELECT oid::regprocedure::text, proacl FROM pg_proc WHERE pronamespace = 'multimaster'::regnamespace
    UNION ALL SELECT nspname, nspacl FROM pg_namespace WHERE nspname = 'multimaster'
  ) o (name, acl), unnest(acl) item`;

beforeAll(async () => {
  await c.on(1, `CREATE ROLE ${ROLE}; CREATE TABLE t (id serial); CREATE FUNCTION f() RETURNS int RETURN 1`);
  await c.on(1, 'REVOKE ALL ON FUNCTION f FROM PUBLIC');
});
afterAll(() => c.on(1, `DROP OWNED BY ${ROLE}; DROP ROLE ${ROLE}`));

it.each([
  [inAllSchemas(`GRANT ALL ON SCHEMA %I TO ${ROLE}`), `schema_privilege('${ROLE}', 'public', 'CREATE')`],
  [inAllSchemas(`GRANT SELECT ON ALL TABLES IN SCHEMA %I TO ${ROLE}`), `table_privilege('${ROLE}', 't', 'SELECT')`],
  [
    inAllSchemas(`GRANT ALL ON ALL FUNCTIONS IN SCHEMA %I TO ${ROLE}`),
    `function_privilege('${ROLE}', 'f()', 'EXECUTE')`,
  ],
  [
    inAllSchemas(`GRANT ALL ON ALL SEQUENCES IN SCHEMA %I TO ${ROLE}`),
    `sequence_privilege('${ROLE}', 't_id_seq', 'USAGE')`,
  ],
  [
    `GRANT ALL ON ALL TABLES IN SCHEMA multimaster, public TO ${ROLE} WITH GRANT OPTION`,
    `table_privilege('${ROLE}', 't', 'INSERT WITH GRANT OPTION')`,
  ],
  [`GRANT SELECT ON ALL TABLES IN SCHEMA public, multimaster TO PUBLIC`, `table_privilege('public', 't', 'SELECT')`],
  [
    inAllSchemas(`REVOKE ALL ON ALL TABLES IN SCHEMA %I FROM ${ROLE}`),
    `table_privilege('${ROLE}', 't', 'INSERT') IS FALSE`,
  ],
])("%s applies to all but the proxy's objects", async (script, privilege) => {
  const before = await c.rows(OWN_PRIVILEGES);
  await c.on(2, script);
  expect(await c.rows(`SELECT (has_${privilege})::text`)).toEqual([['true']]);
  expect(await c.rows(OWN_PRIVILEGES)).toEqual(before);
});
