import { afterEach, beforeAll, expect, it, vi } from 'vitest';
import { loadParser } from '../../../src/sql/text/parser.ts';
import { Words } from '../../../src/sql/text/words.ts';
import { send } from '../../postgres/session/session-raw.ts';
import { Bench } from './bench.ts';

beforeAll(loadParser);
afterEach(() => void vi.restoreAllMocks());

const LONG = 2 ** 20;
const DATA = `'${'session_replication_role '.repeat((2 * LONG) / 25)}\\\\'`;

/** Lists the places at which the proxy's code on this thread converts or tokenizes a long text in one piece. */
function watchLongWork(): Set<string> {
  const places = new Set<string>();
  const record = (): void => {
    const caller = new Error().stack?.split('\n').find((line) => /\/(?:src|test)\/(?!.*long-texts)/.test(line));
    if (caller?.includes('/src/') === true) places.add(caller.trim());
  };
  const { toString } = Buffer.prototype as { toString: (...args: unknown[]) => string };
  vi.spyOn(Buffer.prototype as Buffer, 'toString').mockImplementation(function (this: Buffer, ...args) {
    const text = toString.apply(this, args);
    if (text.length > LONG) record();
    return text;
  });
  const { next } = Words.prototype as { next: (this: Words) => boolean };
  vi.spyOn(Words.prototype, 'next').mockImplementation(function (this: Words) {
    const [before, hasToken] = [this.end, next.call(this)];
    if (this.end - before > LONG) record();
    return hasToken;
  });
  return places;
}

it.each([
  ['a query', send.query(`SELECT ${DATA}`)],
  ['a Parse', Buffer.concat([send.parse(`SELECT ${DATA}`), send.sync()])],
  ['several statements', send.query(`SAVEPOINT a; SELECT ${DATA}`)],
  ['SET', send.query(`SET a.b = ${DATA}`)],
  ['SAVEPOINT', send.query(`SAVEPOINT a -- ${DATA}`)],
  ['a cursor', send.query(`DECLARE c CURSOR WITH HOLD FOR SELECT ${DATA}`)],
  ['a syntax error', send.query(`SET ${DATA}`)],
])('a long text is never examined in one piece on the main thread: %s', async (_, request) => {
  const bench = new Bench();
  await bench.say(send.query('BEGIN'), send.query('INSERT INTO t DEFAULT VALUES'));
  const places = watchLongWork();
  const reply = await bench.say(request);
  const isAnswered = async (): Promise<boolean> => {
    reply.push(...(await bench.say()));
    return reply.some((line) => line.startsWith('Z'));
  };
  await vi.waitUntil(isAnswered, { timeout: 60_000 });
  expect([...places]).toEqual([]);
});

it('a session that waits stops reading at a message of over 1 GB, without an exception', async () => {
  const bench = new Bench();
  bench.later = new Promise(() => undefined);
  await bench.say(send.query('INSERT INTO t DEFAULT VALUES'));
  await bench.say(Buffer.from('Q\x40\0\0\0', 'latin1'), Buffer.alloc(LONG, ' '));
  expect(bench.engine.congested).toBe(true);
});
