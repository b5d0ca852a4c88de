import { beforeAll, describe, expect, it, vi } from 'vitest';
import { PgError } from '../../../src/runtime/errors.ts';
import { loadParser } from '../../../src/sql/text/parser.ts';
import { send } from '../../postgres/session/session-raw.ts';
import { Bench } from './bench.ts';

beforeAll(loadParser);

const INSERT = 'INSERT INTO t DEFAULT VALUES';
const LOST = new PgError('40001', 'lost');
const PROTOCOLS: [string, Buffer][] = [
  ['a Query', send.query(INSERT)],
  ['a batch', Buffer.concat([send.run(INSERT), send.sync()])],
];

/** A session whose requests for scopes have to wait. */
function withoutTheLease(): Bench {
  const bench = new Bench({ hasLease: true, statementRetries: 3 });
  bench.retrySlot = { granted: true, end: () => undefined };
  bench.lease = 'waiting';
  return bench;
}

function grant(bench: Bench): Promise<string[]> {
  bench.claims.at(-1)!.grant();
  return bench.say();
}

const runs = (bench: Bench): number => bench.server.executed.filter((sql) => sql.startsWith('INSERT')).length;

describe.each(PROTOCOLS)('the first write of a block, as %s', (_name, write) => {
  async function waiting(): Promise<Bench> {
    const bench = withoutTheLease();
    await bench.say(send.query('BEGIN'));
    expect(await bench.say(write)).toEqual([]);
    expect(runs(bench)).toBe(0);
    return bench;
  }

  it('waits for the lease, and returns it at COMMIT', async () => {
    const bench = await waiting();
    expect((await grant(bench)).slice(-2)).toEqual(['C INSERT 0 1', 'Z T']);
    expect(await bench.say(send.query('COMMIT'))).toEqual(['C COMMIT', 'Z I']);
    expect(bench.claims).toMatchObject([{ isEnded: true }]);
  });

  it('can be cancelled during the wait', async () => {
    const bench = await waiting();
    expect(bench.engine.cancel()).toBe(true);
    expect(await bench.say()).toEqual([expect.stringContaining('57014'), 'Z E']);
    expect(runs(bench)).toBe(0);
  });

  it('ignores an abort that was meant for the previous transaction', async () => {
    const bench = await waiting();
    expect(bench.engine.abort(LOST)).toBe(false);
    expect((await grant(bench)).slice(-2)).toEqual(['C INSERT 0 1', 'Z T']);
  });
});

describe.each(PROTOCOLS)('a single statement, as %s', (_name, write) => {
  it('does not wait for the lease', async () => {
    const bench = withoutTheLease();
    expect((await bench.say(write)).slice(-2)).toEqual(['C INSERT 0 1', 'Z I']);
    expect(bench.claims).toEqual([]);
  });

  it('is run again under the lease after a conflict', async () => {
    const bench = withoutTheLease();
    bench.outcomes.push({ type: 'aborted', error: LOST });
    expect(await bench.say(write)).toEqual([]);
    expect(runs(bench)).toBe(1);
    expect((await grant(bench)).slice(-2)).toEqual(['C INSERT 0 1', 'Z I']);
  });
});

it('runs a batch again that was aborted before its Bind', async () => {
  const bench = withoutTheLease();
  bench.outcomes.push({ type: 'aborted', error: LOST });
  expect(await bench.say(send.run(INSERT), send.sync())).toEqual([]);
  bench.lease = 'granted';
  // The abort arrives before the session has acted on the grant.
  vi.spyOn(bench.engine, 'wake').mockReturnValueOnce(undefined);
  bench.claims[0].grant();
  expect(bench.engine.abort(LOST)).toBe(true);
  expect(await bench.say()).toEqual(['1', '2', 'C INSERT 0 1', 'Z I']);
});

it('does not ask again for a SERIALIZABLE transaction from which the lease has moved', async () => {
  const bench = withoutTheLease();
  bench.lease = 'granted';
  await bench.say(send.query('BEGIN ISOLATION LEVEL SERIALIZABLE'), send.query('SELECT 1'));
  bench.tickets[0].state = 'revoked';
  expect(await bench.say(send.query(INSERT))).toEqual(['C INSERT 0 1', 'Z T']);
  expect(bench.tickets).toMatchObject([{ state: 'revoked' }]);
});
