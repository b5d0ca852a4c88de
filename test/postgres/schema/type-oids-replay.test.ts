import { afterAll, beforeAll, expect, it, vi } from 'vitest';
import { TYPE_TRIGGER } from '../../../src/catalog/sql/triggers/event-triggers.ts';
import { DDL_PREFIX, TYPE_PREFIX } from '../../../src/postgres/message-prefixes.ts';
import { ApplyPool, type ApplyPoolOptions } from '../../../src/replication/apply/apply-pool.ts';
import { ApplySession } from '../../../src/replication/apply/apply-session.ts';
import { loadParser } from '../../../src/sql/text/parser.ts';
import { ReplicationPair } from '../replication/replication-pair.ts';

let pair: ReplicationPair;
let pool: ApplyPool;
let onApplied: ApplyPoolOptions['applied'];
const errors: Error[] = [];

beforeAll(async () => {
  await loadParser();
  pair = await ReplicationPair.start();
  await pair.b.query(
    `CREATE EVENT TRIGGER "${TYPE_TRIGGER}" ON ddl_command_end EXECUTE FUNCTION multimaster.on_new_type()`,
  );
  pool = await ApplyPool.connect({
    ...pair.sessionOptions,
    sessions: 1,
    originPrefix: 'pgmm_pool_',
    standIns: { has: () => false, take: () => undefined, forget: () => undefined },
    roomForStandIns: () => Promise.resolve(0),
    cancelBackend: () => Promise.resolve(),
    applied: (gid, result) => onApplied(gid, result),
    onGrowthFailed: (error) => errors.push(error),
    closed: (error) => errors.push(error),
  });
});
afterAll(async () => {
  pool.end();
  await pair.stop();
});

const message = (prefix: string, text: string): string =>
  `SELECT pg_logical_emit_message(true, '${prefix}', $$${text}$$)`;

const apply = (...args: Parameters<ApplyPool['apply']>) =>
  new Promise((resolve) => {
    onApplied = (_, applied) => resolve(applied);
    pool.apply(...args);
  });

/** Replays a transaction `times` times, and commits the last replay. */
async function replay(times: number, ...statements: string[]): Promise<void> {
  const gid = await pair.prepare(statements);
  const source = await pair.decoded(gid);
  for (let time = 1; time <= times; time++) {
    expect(await apply(gid, source)).toEqual({ type: 'prepared', rows: 0 });
    if (time < times) await pair.b.query(`ROLLBACK PREPARED '${gid}'`);
  }
  await pair.commit(gid);
}

it('replaces an apply session whose type cache describes a range from a rolled-back replay', async () => {
  const oids = [0, 1, 2, 3].map((n) => String(1e9 + n));
  const create = [
    message(DDL_PREFIX, 'CREATE TABLE word (letters text)'),
    message(DDL_PREFIX, 'CREATE TYPE words AS RANGE (subtype = word)'),
    message(TYPE_PREFIX, JSON.stringify({ schema: 'public', name: 'words', kind: 'r', oids, inScript: false })),
    message(DDL_PREFIX, `SELECT 'empty'::words`),
  ];
  await replay(2, ...create);
  await replay(1, message(DDL_PREFIX, `SELECT 'empty'::words`));
  expect((await pair.b.query(`SELECT 'words'::regtype::oid`)).rows).toEqual([{ oid: 1e9 }]);
  expect(errors).toEqual([]);
});

it('closes an apply session with an outdated type cache if no replacement can connect', async () => {
  const oids = [4, 5].map((n) => String(1e9 + n));
  const gid = await pair.prepare([
    message(DDL_PREFIX, 'CREATE DOMAIN amount AS integer'),
    message(TYPE_PREFIX, JSON.stringify({ schema: 'public', name: 'amount', kind: 'd', oids, inScript: false })),
  ]);
  const source = await pair.decoded(gid);
  expect(await apply(gid, source)).toMatchObject({ type: 'prepared' });
  await pair.b.query(`ROLLBACK PREPARED '${gid}'`);
  vi.spyOn(ApplySession, 'connect').mockRejectedValueOnce(new Error('too many clients'));
  expect(await apply(gid, source)).toMatchObject({ type: 'lost' });
  expect(errors.map((error) => error.message)).toEqual([
    'too many clients',
    'could not replace an apply session whose type cache is outdated',
  ]);
});
