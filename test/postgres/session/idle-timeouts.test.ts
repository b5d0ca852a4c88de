import { once } from 'node:events';
import { beforeAll, expect, it } from 'vitest';
import { useCluster } from '../../support/fixture.ts';
import { endOf } from '../../support/lease-cases.ts';
import { sessionOn } from '../../support/other-sessions.ts';

const c = useCluster({ asSuperuser: true, defaultTimers: true });

beforeAll(async () => {
  const isElsewhere = `(current_setting('port')::int <> ${c.cluster.node(1).postgresPort})::int`;
  await c.run(`CREATE FUNCTION slow(n int) RETURNS int IMMUTABLE LANGUAGE plpgsql
      AS $$ BEGIN PERFORM pg_sleep(3 * ${isElsewhere}); RETURN n; END $$;
    CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1);
    CREATE TABLE indexed (id int PRIMARY KEY); CREATE INDEX ON indexed (slow(id))`);
});

it.each([
  ['a job with a short lock_timeout', `SET lock_timeout = '900ms'; `, 'CREATE INDEX CONCURRENTLY ON t (slow(id))'],
  ['a slow replay', '', 'INSERT INTO indexed VALUES (1)'],
  ['the commit of a block', '', 'BEGIN; INSERT INTO indexed VALUES (2); COMMIT'],
])('idle_session_timeout ends a session after %s, and not during it', async (_name, settings, sql) => {
  const session = await sessionOn(c.cluster.node(1));
  const ended = once(session.client, 'error');
  await session.rows(`${settings}SET idle_session_timeout = '1500ms'`);
  expect(await endOf(session.rows(sql))).toBe('ok');
  expect(await ended).toMatchObject([{ code: '57P05' }]);
});
