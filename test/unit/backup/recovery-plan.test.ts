import { describe, expect, it } from 'vitest';
import { indexAtTime, planRecovery } from '../../../src/backup/recovery-plan.ts';
import type { WalCommit, WalEvent } from '../../../src/backup/wal-events.ts';
import { lsn } from '../../../src/runtime/ids.ts';

const commits = (places: number[]): WalCommit[] => places.map((at) => ({ gid: `g${at}`, previous: lsn(BigInt(at)) }));
const entry = (index: number, ...places: number[]): WalEvent => ({
  kind: 'entry',
  index,
  time: new Date(0),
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
    expect(planRecovery(events, BACKUP, 11)).toEqual({ index: 11, target: 300n, toCommit: [] });
  });

  it('leaves out a group whose end the WAL lacks, unless all is asked for', () => {
    const events = [CONSISTENT, entry(10, 200), end(300)];
    expect(planRecovery(events, BACKUP, 10).target).toBe(300n);
    expect(planRecovery(events, BACKUP, undefined)).toEqual({ index: 10, target: 901n, toCommit: [] });
  });

  it('commits afterwards what a later entry has overtaken', () => {
    const events = [CONSISTENT, entry(12, 300), entry(10, 200, 310), entry(11, 320), end()];
    expect(planRecovery(events, BACKUP, 10)).toEqual({ index: 10, target: 300n, toCommit: ['g310'] });
  });

  it('is refused where what was overtaken was never prepared', () => {
    const held = { ...entry(10), commits: [{ gid: 'g', previous: lsn(310n), held: true }] };
    expect(() => planRecovery([CONSISTENT, entry(11, 300), held, end()], BACKUP, 10)).toThrow(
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
  it('is the last one where only a restore point is later, and unknown where nothing is', () => {
    const events: WalEvent[] = [entry(11, 200), { kind: 'point', name: 'p', index: 10, time: new Date(9) }, end()];
    expect(indexAtTime(events, new Date(5))).toBe(11);
    expect(() => indexAtTime(events, new Date(10))).toThrow('nothing later');
  });
});
