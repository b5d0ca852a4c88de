import { beforeAll, describe, expect, it } from 'vitest';
import { cleanUpLater } from '../../support/cleanup.ts';
import { useCluster } from '../../support/fixture.ts';
import { describe as lines, RawClient, send } from './session-raw.ts';

const c = useCluster({ nodes: 2, asSuperuser: true });

/** READ ONLY does not stop EXPLAIN ANALYZE CREATE TABLE AS, nor a write of a large object on PostgreSQL 15. */
const WRITES = {
  table: `EXECUTE 'EXPLAIN ANALYZE CREATE TABLE leaked_' || current_setting('application_name') || ' AS SELECT 1'`,
  object: `PERFORM lo_create(current_setting('application_name')::oid)`,
};
const STATE = `SELECT relname::text FROM pg_class WHERE relname = 'leaked_' || $1
  UNION ALL SELECT oid::text FROM pg_largeobject_metadata WHERE oid::text = $1`;
let lastNumber = 0;

describe.each(Object.entries(WRITES))('a function that creates a %s', (name, write) => {
  const [writes, constant] = [`writes_${name}()`, `constant_${name}()`];
  const queries = (...texts: string[]): Buffer[][] => texts.map((text) => [send.query(text)]);
  const bound = [send.parse(`SELECT ${constant}`), send.bind(), send.sync()];

  beforeAll(async () => {
    await c.on(
      1,
      `CREATE FUNCTION ${writes} RETURNS text LANGUAGE plpgsql AS $$ BEGIN ${write}; RETURN ''; END $$`,
      `CREATE FUNCTION ${constant} RETURNS text IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN RETURN ${writes}; END $$`,
      `CREATE DOMAIN checked_${name} AS int CHECK (${writes} = '')`,
      `CREATE VIEW view_${name} AS SELECT ${constant}`,
    );
  });

  it.each([
    ['a query', queries(`SELECT ${writes}`)],
    ['a query of a view', queries(`TABLE view_${name}`)],
    ['a cast to a domain', queries(`SELECT 1::checked_${name}`)],
    ['a literal of a domain', queries(`SELECT '{1}'::checked_${name}[]`)],
    ['Bind without Execute', [bound]],
    ['Parse of a literal', [[send.parse(`SELECT '{1}'::checked_${name}[]`), send.sync()]]],
    ['PREPARE', queries(`PREPARE p AS SELECT '{1}'::checked_${name}[]`)],
    ['EXPLAIN', queries(`EXPLAIN SELECT ${constant}`)],
    ['EXPLAIN of a view', queries(`EXPLAIN TABLE view_${name}`)],
    ['EXPLAIN EXECUTE', queries('PREPARE p (text) AS SELECT $1', `EXPLAIN EXECUTE p (${writes})`)],
    ['EXPLAIN of a prepared query', queries(`PREPARE p AS SELECT ${constant}`, 'EXPLAIN EXECUTE p')],
    ['EXPLAIN with a quoted name', queries(`EXPLAIN SELECT ${constant} AS "a"`)],
    ['EXPLAIN of a schema statement', queries(`EXPLAIN CREATE TABLE never AS SELECT ${constant}`)],
    ['PREPARE among other statements', queries(`SELECT 1; PREPARE p AS SELECT '{1}'::checked_${name}[]`)],
    ['PREPARE by Execute', [[send.run(`PREPARE p AS SELECT '{1}'::checked_${name}[]`), send.sync()]]],
    ['Bind of a parameter', [[send.parse(`SELECT $1::checked_${name}`), send.bind(['1']), send.sync()]]],
    ['a READ ONLY block', queries('BEGIN READ ONLY', `SELECT ${writes}`, 'COMMIT')],
    ['Bind in a READ ONLY block', [...queries('BEGIN READ ONLY'), bound, ...queries('COMMIT')]],
    ['EXPLAIN in a READ ONLY block', queries('BEGIN READ ONLY', `EXPLAIN SELECT ${constant}`, 'COMMIT')],
  ])('changes all nodes or none in %s', async (_, requests) => {
    const number = String(++lastNumber);
    const client = await RawClient.connect(Number(new URL(c.cluster.node(1).uri).port), { application_name: number });
    cleanUpLater(() => client.destroy());
    const replies: string[] = [];
    for (const request of requests) {
      client.send(...request);
      replies.push(...lines(await client.ready()));
    }
    const [here, there] = await Promise.all([1, 2].map(async (node) => (await c.direct(node)).query(STATE, [number])));
    expect(here.rows, replies.join('\n')).toEqual(there.rows);
  });
});
