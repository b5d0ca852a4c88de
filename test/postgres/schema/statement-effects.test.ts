import type pg from 'pg';
import { afterAll, beforeAll, beforeEach, describe, expect, it } from 'vitest';
import { withOlderNode } from '../../support/mixed-versions.ts';
import { has } from '../../support/programs.ts';
import { Fixture } from '../../support/fixture.ts';
import { makeTempDir, removeTempDir } from '../../support/temp-dir.ts';
import { SETUP, WITH_OTHER_EFFECTS, WITH_SAME_EFFECTS, WITHOUT_EFFECT } from './statement-effects-cases.ts';

/** The node that is made to differ. It has PostgreSQL 15 if that is installed. */
const PEER = 3;
const isMixed = has('postgresql-15');

let programs: string;
let nodes: Fixture;
let server: pg.Client;
let cases = 0;

const named = (text: string): string => text.replaceAll('#', `case${cases}`);
const commit = (sql: string, node = 1): Promise<unknown> => nodes.on(node, named(sql), 'SELECT');
const onPeer = (sql: string): Promise<pg.QueryResult<{ holds: boolean }>> => server.query(named(sql));
const holdsOnPeer = async (sql: string): Promise<boolean> => (await onPeer(`SELECT ${sql} AS holds`)).rows[0].holds;

beforeAll(async () => {
  programs = makeTempDir('programs');
  const versions = isMixed ? await withOlderNode(programs, PEER) : {};
  nodes = await Fixture.start({ ...versions, asSuperuser: true });
  server = await nodes.direct(PEER);
  await server.query('SET session_replication_role = replica');
});

afterAll(async () => {
  await server.end();
  await nodes.stop();
  removeTempDir(programs);
});

beforeEach(async () => {
  cases += 1;
  await commit(SETUP);
});

describe.each([1, PEER])('a transaction of node %i commits although the catalog rows differ', (node) => {
  it.each(WITH_SAME_EFFECTS)('%#', async (sql) => {
    await commit(`${sql}; RESET ROLE; CREATE SCHEMA #done`, node);
    expect(await nodes.rows(named(`SELECT to_regnamespace('#done')`))).toEqual([[named('#done')]]);
  });
});

describe('a statement that did nothing on its origin does nothing on a peer', () => {
  it.each(WITHOUT_EFFECT)('%s', async (sql, change, condition) => {
    await onPeer(change);
    await commit(sql);
    expect(await holdsOnPeer(condition)).toBe(true);
  });
});

describe('a peer refuses a statement that has other effects there', () => {
  it.each(WITH_OTHER_EFFECTS)('%s', async (sql, change, effect) => {
    await onPeer(change);
    await expect(commit(sql)).rejects.toMatchObject({ code: '40001', detail: named(`The replay would ${effect}.`) });
  });
});

it('catch-up stops before it drops another object, and passes differences that leave the same result', async () => {
  await commit('CREATE SCHEMA #s CREATE VIEW v AS TABLE #.t; CREATE TABLE #.gone ()');
  await nodes.cluster.dev('kill', String(PEER), 'proxy');
  await expect.poll(() => nodes.refusal(1, named('DROP TABLE IF EXISTS #.x'))).toBeUndefined();
  await commit('DROP TABLE IF EXISTS #.gone, #.t CASCADE');
  await commit('DROP SCHEMA # CASCADE', 2);
  await onPeer('CREATE TABLE #.x (); DROP TABLE #.gone; ALTER SCHEMA #s RENAME TO #renamed');
  await nodes.cluster.dev('start', String(PEER), 'proxy');
  await expect.poll(() => nodes.cluster.log(PEER, 'proxy')).toContain(named('The replay would also drop table #.x.'));
  expect(await holdsOnPeer(`to_regclass('#.x') IS NOT NULL AND to_regclass('#.t') IS NULL`)).toBe(true);
  await onPeer('DROP TABLE #.x');
  await expect.poll(() => holdsOnPeer(`to_regnamespace('#') IS NULL`)).toBe(true);
});
