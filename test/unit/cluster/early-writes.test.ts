import { mkdirSync, mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { pino } from 'pino';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import type { Bypass } from '../../../src/cluster/bypass-record.ts';
import { EarlyWrites, recordAdoption } from '../../../src/cluster/early-writes.ts';
import { lsn } from '../../../src/runtime/ids.ts';

describe('writes that bypass the proxy of the first node', () => {
  let directory: string;
  let reported: Bypass[];
  const write = (...tables: string[]): Bypass => ({ database: 'app', xid: 7, tables, at: '2030-01-01T00:00:00Z' });
  const start = ({ startsAlone = false, hasOtherMember = false, flushed = 100n, mark = 6 } = {}): EarlyWrites =>
    new EarlyWrites({
      directory,
      startsAlone,
      hasOtherMember: () => hasOtherMember,
      copyMarks: () => [6, mark],
      position: () => Promise.resolve({ flushed: lsn(flushed), committed: 5 }),
      report: (one) => void reported.push(one),
      log: pino({ level: 'silent' }),
    });

  beforeEach(() => {
    directory = mkdtempSync(join(tmpdir(), 'early-writes-'));
    reported = [];
  });
  afterEach(() => rmSync(directory, { recursive: true }));

  it('are accepted up to the first copy, also if they are decoded after a restart and a later copy', async () => {
    expect(start({ startsAlone: true }).accept(write('a'), lsn(50n))).toBe(true);
    await start().beforeCopy();
    const early = start({ hasOtherMember: true, flushed: 200n });
    await early.beforeCopy();
    early.poll();
    expect([100n, 101n].map((end) => early.accept(write('a'), lsn(end)))).toEqual([true, false]);
    expect(reported).toEqual([]);
  });

  it('are not accepted in a cluster that began with several nodes', async () => {
    const early = start();
    await early.beforeCopy();
    expect(early.accept(write('a'), lsn(1n))).toBe(false);
  });

  it('are reported once if a node joins without a copy', async () => {
    for (const table of ['a', 'b', 'a']) start({ startsAlone: true }).accept(write(table), lsn(1n));
    recordAdoption(directory, 5, 'own');
    start({ hasOtherMember: true }).poll();
    await start({ hasOtherMember: true }).beforeCopy();
    expect(reported).toEqual([write('a', 'b')]);
    expect(start().accept(write('a'), lsn(1n))).toBe(false);
  });

  it.each([
    ['manual', 5, 1],
    ['manual', 6, 0],
    ['proxy', 4, 1],
    ['proxy', 5, 0],
  ] as const)('with a %s copy at index %i, cause %i alarms', async (source, index, alarms) => {
    recordAdoption(directory, index, source);
    recordAdoption(directory, index, 'own');
    const mark = start().copyMark!;
    await start({ startsAlone: true }).beforeCopy();
    start().accept(write('a'), lsn(50n));
    start({ mark }).poll();
    start({ mark }).poll();
    expect(reported).toHaveLength(alarms);
  });

  it('are not accepted after the data was replaced', async () => {
    await start({ startsAlone: true }).beforeCopy();
    recordAdoption(directory, 5, 'own');
    expect(start().accept(write('a'), lsn(1n))).toBe(false);
  });

  it('are not accepted, and no copy begins, if the file cannot be written', async () => {
    const early = start({ startsAlone: true });
    mkdirSync(join(directory, 'early-writes.json.new'));
    expect(early.accept(write('a'), lsn(1n))).toBe(false);
    await expect(early.beforeCopy()).rejects.toThrow('EISDIR');
  });
});
