import { afterEach, beforeAll, expect, it, vi } from 'vitest';
import { loadParser } from '../../../src/sql/text/parser.ts';
import { ACKNOWLEDGMENT } from '../../../src/wire/router-messages.ts';
import { send } from '../../postgres/session/session-raw.ts';
import { Bench } from './bench.ts';

beforeAll(loadParser);
afterEach(() => void vi.useRealTimers());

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

it('a statement with external effects runs only when the router knows of them', async () => {
  const bench = new Bench({ isRouted: true });
  await bench.say(send.query('SELECT pg_reload_conf()'));
  expect(bench.server.executed).not.toContain('SELECT pg_reload_conf()');
  await bench.say(ACKNOWLEDGMENT);
  expect(bench.server.executed).toContain('SELECT pg_reload_conf()');
});
