import { beforeAll, expect, it, onTestFinished, vi } from 'vitest';
import { TimeSlice } from '../../../src/session/time-slice.ts';
import { loadParser } from '../../../src/sql/text/parser.ts';
import { send } from '../../postgres/session/session-raw.ts';
import { Bench } from './bench.ts';

const STATEMENTS = 200;
const INSERT = 'INSERT INTO t DEFAULT VALUES';
const many = (message: Buffer): Buffer[] => Array<Buffer>(STATEMENTS).fill(message);

beforeAll(loadParser);

it.each([
  ['an implicit transaction', [], [...many(send.run(INSERT)), send.sync()]],
  ['a block', [send.query('BEGIN')], [...many(send.run(INSERT)), send.sync()]],
  ['simple queries', [send.query('BEGIN')], many(send.query(INSERT))],
  ['reads', [], [...many(send.run('SELECT 1')), send.sync()]],
])('a long pipeline of %s lets the event loop continue, and runs to its end', async (_, before, messages) => {
  let [now, pauses] = [0, 0];
  const clock = vi.spyOn(performance, 'now').mockImplementation(() => ++now);
  onTestFinished(() => clock.mockRestore());
  const slice = new TimeSlice(() => {
    pauses++;
    bench.engine.wake();
  });
  const bench = new Bench({ slice });
  await bench.say(...before);
  const replies = await bench.say(...messages);
  const completed = async (): Promise<number> => {
    replies.push(...(await bench.say()));
    return replies.filter((line) => line.startsWith('C ')).length;
  };
  await expect.poll(completed, { interval: 1 }).toBe(STATEMENTS);
  expect(pauses).toBeGreaterThan(1);
});
