import { beforeAll, describe, expect, it } from 'vitest';
import { loadParser } from '../../../src/sql/parser.ts';
import { send } from '../../postgres/session-raw.ts';
import { Bench } from './bench.ts';

beforeAll(loadParser);

const BEGIN = 'BEGIN ISOLATION LEVEL SERIALIZABLE';

describe('a SERIALIZABLE block of a node that does not take them', () => {
  it('begins when they have come', async () => {
    for (const say of [send.query(BEGIN), Buffer.concat([send.run(BEGIN), send.sync()])]) {
      const bench = new Bench();
      bench.lease = 'waiting';
      expect(await bench.say(say)).not.toContain('C BEGIN');
      bench.tickets[0].state = 'granted';
      bench.wake();
      expect(await bench.say()).toEqual(['C BEGIN', 'Z T']);
    }
  });

  it('begins at once when the client wants it cancelled: nothing runs that could be', async () => {
    const bench = new Bench();
    bench.lease = 'waiting';
    expect(await bench.say(send.query(BEGIN))).toEqual([]);
    expect(bench.engine.cancel()).toBe(true);
    expect(await bench.say()).toEqual(['C BEGIN', 'Z T']);
  });

  it('does not wait where it only reads, or says another level', async () => {
    const bench = new Bench();
    bench.lease = 'waiting';
    expect(await bench.say(send.query(`${BEGIN}, READ ONLY`))).toEqual(['C BEGIN', 'Z T']);
    await bench.say(send.query('ROLLBACK'));
    expect(await bench.say(send.query('BEGIN'))).toEqual(['C BEGIN', 'Z T']);
  });
});
