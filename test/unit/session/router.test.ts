import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';
import { afterEach, beforeAll, expect, it, vi } from 'vitest';
import { loadParser } from '../../../src/sql/text/parser.ts';
import { ACKNOWLEDGMENT, routerMessage } from '../../../src/wire/router-messages.ts';
import { send } from '../../postgres/session/session-raw.ts';
import { watchMainThread } from '../../support/main-thread.ts';
import { waitFor } from '../../support/wait-for.ts';
import { Bench } from './bench.ts';

setFlagsFromString('--expose-gc');
const collectGarbage = runInNewContext('gc') as () => void;
const heapInUse = () => (collectGarbage(), process.memoryUsage().heapUsed);

beforeAll(loadParser);
afterEach(() => void vi.useRealTimers().restoreAllMocks());

it.each<[string, (bench: Bench) => unknown, string | undefined]>([
  ['the router acknowledges', (bench) => bench.say(ACKNOWLEDGMENT), undefined],
  ['the router disconnects', (bench) => bench.engine.clientClosed(), '08006'],
  ['five seconds pass', () => vi.advanceTimersByTimeAsync(5000), '08006'],
])('the coordinator learns of PREPARE TRANSACTION only when %s', async (_, event, sqlstate) => {
  vi.useFakeTimers();
  const bench = new Bench({ isRouted: true });
  const results: (string | undefined)[] = [];
  const begin = bench.options.commits.begin.bind(bench.options.commits);
  bench.options.commits.begin = (request) => ({
    ...begin(request),
    prepared: (error) => results.push(error?.sqlstate),
  });
  await bench.say(send.query('INSERT INTO t DEFAULT VALUES'));
  expect([bench.server.executed.at(-1), results]).toEqual([`PREPARE TRANSACTION 'gid-1'`, []]);
  await event(bench);
  expect(results).toEqual([sqlstate]);
});

it('a router of a release before 0.10 is refused', async () => {
  const bench = new Bench({ isRouted: true });
  await bench.say(routerMessage({ t: 'describe' }));
  expect(bench.terminations).toMatchObject([
    { sqlstate: '0A000', message: expect.stringContaining('upgrade all routers and proxies to 0.10 first') as string },
  ]);
});

it('a statement with external effects runs only when the router knows of them', async () => {
  const bench = new Bench({ isRouted: true });
  await bench.say(send.query('SELECT pg_reload_conf()'));
  expect(bench.server.executed).not.toContain('SELECT pg_reload_conf()');
  await bench.say(ACKNOWLEDGMENT);
  expect(bench.server.executed).toContain('SELECT pg_reload_conf()');
});

it('short messages that wait for an acknowledgment take no room on the heap, and keep their order', async () => {
  const bench = new Bench({ isRouted: true });
  await bench.say(send.query('SELECT pg_reload_conf()'));
  const flushes = Buffer.concat(Array<Buffer>(10_000).fill(send.flush()));
  const before = heapInUse();
  for (let count = 0; count < 20; count++) bench.engine.fromClient(flushes);
  expect(heapInUse() - before).toBeLessThan(20 * flushes.length);

  const long = `SELECT 2 /* ${'x'.repeat(5 * 1024 * 1024)} */`;
  const queries = Buffer.concat([send.sync(), ...['SELECT 1', long, 'SELECT 3'].map(send.query)]);
  for (let at = 0; at < queries.length; at += 65_536) bench.engine.fromClient(queries.subarray(at, at + 65_536));
  await bench.say(ACKNOWLEDGMENT);
  const numbers = () => bench.server.executed.flatMap((sql) => /^SELECT (\d)\b/.exec(sql)?.[1] ?? []);
  await expect.poll(numbers).toEqual(['1', '2', '3']);
});

const LONG_RELOAD = `SELECT /* ${'padding '.repeat(50_000)}*/ pg_reload_conf()`;

it.each([
  ['Query', [send.query(LONG_RELOAD)]],
  ['Parse', [send.parse(LONG_RELOAD), send.bind(), send.execute(), send.sync()]],
])('the effects of a long %s are found in another thread, before it runs', async (_, messages) => {
  const bench = new Bench({ isRouted: true });
  const longest = watchMainThread();
  await bench.say(...messages);
  expect(longest().scanned).toBeLessThan(256 * 1024);
  await waitFor('the router is told', async () => (await bench.say(), bench.lastReply.includes('"external"')));
  expect(bench.server.executed).not.toContain(LONG_RELOAD);
  await bench.say(ACKNOWLEDGMENT);
  await waitFor('the statement runs', () => bench.server.executed.includes(LONG_RELOAD));
});
