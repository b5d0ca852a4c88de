import { describe, expect, it } from 'vitest';
import { planRecovery } from '../../../src/features/backup/recovery-plan.ts';
import { indexAtTime } from '../../../src/features/backup/time-target.ts';
import type { WalCommit, WalEntry, WalEvent } from '../../../src/features/backup/wal-events.ts';
import { lsn } from '../../../src/runtime/ids.ts';

const commits = (places: number[]): WalCommit[] => places.map((at) => ({ gid: `g${at}`, previous: lsn(BigInt(at)) }));
const entry = (index: number, ...places: number[]): WalEntry => ({
  kind: 'entry',
  index,
  time: new Date(0),
  committedAt: new Date(0),
  commits: commits(places),
  statements: [],
});
const end = (...unfinished: number[]): WalEvent => ({
  kind: 'end',
  previous: lsn(900n),
  unfinished: commits(unfinished),
});
const CONSISTENT: WalEvent = { kind: 'consistent', previous: lsn(100n) };
const BACKUP = { before: 5, after: 8 };

describe('the plan of a recovery', () => {
  it('ends before the first member of the next group', () => {
    const events = [CONSISTENT, entry(10, 200), entry(12, 310, 300, 320), end()];
    expect(planRecovery(events, BACKUP, 11)).toEqual({ index: 11, target: 300n, toCommit: [], lastEntry: events[1] });
  });

  it('leaves out a group whose end the WAL lacks, unless a full recovery is requested', () => {
    const events = [CONSISTENT, entry(10, 200), end(300)];
    expect(planRecovery(events, BACKUP, 10).target).toBe(300n);
    expect(planRecovery(events, BACKUP, undefined)).toEqual({
      index: 10,
      target: 901n,
      toCommit: [],
      lastEntry: events[1],
    });
  });

  it('commits a transaction after recovery if a later entry was committed before it', () => {
    const events = [CONSISTENT, entry(12, 300), entry(10, 200, 310), entry(11, 320), end()];
    expect(planRecovery(events, BACKUP, 10)).toEqual({
      index: 10,
      target: 300n,
      toCommit: ['g310'],
      lastEntry: events[2],
    });
  });

  it('is refused if such an overtaken transaction was never prepared', () => {
    const unprepared = { ...entry(10), commits: [{ gid: 'g', previous: lsn(310n), isUnprepared: true }] };
    expect(() => planRecovery([CONSISTENT, entry(11, 300), unprepared, end()], BACKUP, 10)).toThrow(
      'an unprepared transaction',
    );
  });

  it('is refused for entries that backup and WAL do not cover', () => {
    const events = [entry(7, 50), CONSISTENT, entry(10, 200), end()];
    expect(() => planRecovery(events, BACKUP, 11)).toThrow('the WAL ends at entry 10');
    expect(() => planRecovery(events, BACKUP, 6)).toThrow('contains commits after entry 6');
    expect(() => planRecovery(events.slice(1), BACKUP, 4)).toThrow('contains commits after entry 4');
  });
});

describe('the entry at a time', () => {
  it('is the last entry if only a restore point follows, and unknown if nothing follows', () => {
    const events: WalEvent[] = [entry(11, 200), { kind: 'point', name: 'p', index: 10, time: new Date(9) }, end()];
    expect(indexAtTime(events, new Date(5))).toBe(11);
    expect(() => indexAtTime(events, new Date(10))).toThrow('nothing later');
  });

  /**
   * The times of entries 1, 2 and so on, in seconds. A pair gives the proposer's clock and the server's clock; a single
   * number gives both.
   */
  type Times = readonly (number | readonly number[])[];
  const dated = (times: Times): WalEntry[] =>
    times.map((one, at) => {
      const [own, server = own] = typeof one === 'number' ? [one] : one;
      return { ...entry(at + 1), time: new Date(own * 1000), committedAt: new Date(server * 1000) };
    });
  const TARGET = new Date(100_000);

  it.each<[string, Times, number]>([
    ["another node's clock was ahead earlier", [80, [3690, 90], 95, 105], 3],
    ["another node's clock was behind later", [95, 105, [10, 110], 115], 1],
    ["the server's clock was behind earlier", [80, 10, 95, 105], 3],
    ["the server's clock was ahead later", [95, 105, 3710, 115], 1],
    ['the server stalled earlier', [5, [10, 21], [12, 21], 105], 3],
    ['the clocks differ slightly', [99, 100.1, 99.9, 101], 1],
    [
      'the server commits a little later',
      [
        [99, 102],
        [101, 103],
      ],
      1,
    ],
  ])('is found if %s', (_, times, index) => {
    expect(indexAtTime(dated(times), TARGET)).toBe(index);
  });

  it.each<[string, Times]>([
    ["another node's clock is ahead", [90, [3695, 95], 105]],
    ["another node's clock is behind, or the server catches up", [90, [95, 500], 505]],
    ["the server's clock is ahead", [90, 3695, 3705, 110]],
    ["the server's clock is behind", [90, 35, 45, 110]],
    ["the server's clock was ahead for many entries", [80, ...Array<number>(1000).fill(3690), 95, 105]],
    ["the server's clock passes it twice", [95, 105, 95, 105]],
  ])('is refused if %s', (_, times) => {
    expect(() => indexAtTime(dated(times), TARGET)).toThrow('is ambiguous');
  });

  it('follows the order of the log where commits overtake each other', () => {
    expect(indexAtTime(dated([90, 95, 105, 110]).reverse(), TARGET)).toBe(2);
  });
});
