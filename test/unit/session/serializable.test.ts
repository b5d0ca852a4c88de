import { beforeAll, describe, expect, it } from 'vitest';
import { loadParser } from '../../../src/sql/text/parser.ts';
import { send } from '../../postgres/session/session-raw.ts';
import { Bench } from './bench.ts';

beforeAll(loadParser);

const BEGIN = 'BEGIN ISOLATION LEVEL SERIALIZABLE';
const SET = 'SET TRANSACTION ISOLATION LEVEL SERIALIZABLE';

describe('SERIALIZABLE on a node without the lease', () => {
  it('begins once the lease has arrived', async () => {
    for (const say of [send.query(BEGIN), Buffer.concat([send.run(BEGIN), send.sync()])]) {
      const bench = new Bench();
      bench.lease = 'waiting';
      expect(await bench.say(say)).not.toContain('C BEGIN');
      bench.tickets[0].state = 'granted';
      bench.wake();
      expect(await bench.say()).toEqual(['C BEGIN', 'Z T']);
    }
  });

  describe.each<[string, (sql: string) => Buffer]>([
    ['a Query', send.query],
    ['a Query of several statements', (sql) => send.query(`${sql}; INSERT INTO t DEFAULT VALUES`)],
    ['a batch', (sql) => Buffer.concat([send.run(sql), send.sync()])],
  ])('fails after a cancel request in %s', (_name, message) => {
    it.each([
      [BEGIN, 'SELECT 1', 'Z I'],
      [SET, 'BEGIN', 'Z E'],
    ])('%s after %s', async (sql, first, status) => {
      const bench = new Bench();
      bench.server.rows.set('SHOW transaction_isolation', ['read committed']);
      bench.lease = 'waiting';
      await bench.say(send.query(first));
      await bench.say(message(sql));
      expect(bench.engine.cancel()).toBe(true);
      expect(await bench.say()).toEqual([expect.stringContaining('57014'), status]);
      expect(bench.tickets[0].calls).toContain('end');
    });
  });

  it('fails an implicit transaction after a cancel request', async () => {
    const bench = new Bench();
    bench.lease = 'waiting';
    await bench.say(send.query(`${SET}; INSERT INTO t DEFAULT VALUES`));
    bench.engine.cancel();
    expect(await bench.say()).toEqual([expect.stringContaining('57014'), 'Z I']);
  });

  it('fails SET TRANSACTION after lock_timeout', async () => {
    const bench = new Bench();
    bench.server.rows.set('SHOW lock_timeout', ['1']).set('SHOW', ['0']);
    bench.lease = 'waiting';
    await bench.say(send.query('BEGIN'), send.query(SET));
    await expect.poll(() => bench.say()).toEqual([expect.stringContaining('55P03'), 'Z E']);
  });

  it('does not wait at BEGIN if it is read-only, or has another level', async () => {
    const bench = new Bench();
    bench.lease = 'waiting';
    expect(await bench.say(send.query(`${BEGIN}, READ ONLY`))).toEqual(['C BEGIN', 'Z T']);
    await bench.say(send.query('ROLLBACK'));
    expect(await bench.say(send.query('BEGIN'))).toEqual(['C BEGIN', 'Z T']);
  });
});
