import { execFileSync } from 'node:child_process';
import { mkdirSync, mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { describe, expect, it, onTestFinished } from 'vitest';
import { doubtAbout, missingConfirmations } from '../../../src/cluster/core/copied-log.ts';
import { IdentityFile, newIdentity } from '../../../src/cluster/identity/identity.ts';
import { REFEREE, logIndex, type NodeId } from '../../../src/runtime/ids.ts';

describe('identity.json', () => {
  /** Saves the file twice, with `before` in between and `after` at the end, and returns whether it is then a copy. */
  async function isCopyAfter(before: string, after: string): Promise<boolean> {
    const cwd = mkdtempSync(join(tmpdir(), 'pgmm-copied-'));
    onTestFinished(() => rmSync(cwd, { recursive: true }));
    const directory = join(cwd, 'data');
    mkdirSync(directory);
    for (const command of [before, after]) {
      await new IdentityFile(directory).save(newIdentity('c', 1 as NodeId));
      execFileSync('sh', ['-ec', command], { cwd });
    }
    const file = new IdentityFile(directory);
    await file.save(file.current!);
    return new IdentityFile(directory).current?.isCopy === true;
  }

  it.each([
    ['cp -a data old', 'mv data new; cp -a old data'],
    ['cp -a data old', 'cp -a old/. data'],
    ['cp -a data old', 'mv data new; mv old data'],
    ['tar cf old.tar data', 'mv data new; tar xf old.tar'],
  ])('is a copy after "%s" and "%s", also when it is saved again', async (before, after) => {
    expect(await isCopyAfter(before, after)).toBe(true);
  });

  it.each([
    'chown -R "$(id -u)" data; chmod -R g+r data; touch data/*',
    'mv data other; ln -s other data',
    'cp -a data backup',
  ])('is no copy after "%s"', async (command) => {
    expect(await isCopyAfter('true', command)).toBe(false);
  });
});

it.each([
  { isCopy: false, votes: true, position: 10, expected: undefined },
  { isCopy: true, votes: true, position: 10, expected: 'copied' },
  { isCopy: false, votes: true, position: 11, expected: 'copied' },
  { isCopy: false, votes: true, position: undefined, expected: 'rebooted' },
  { isCopy: false, votes: false, position: undefined, expected: undefined },
])('a log that has written 10 is $expected at position $position (copy $isCopy, votes $votes)', (row) => {
  expect(doubtAbout({ ...row, written: 10 })).toBe(row.expected);
});

function missing(voters: number[], voting: number[], waiting: number[], refereeIndex?: number): number[] {
  const confirmations = new Map(
    [...voting, ...waiting].map((id) => [id as NodeId, { votes: voting.includes(id), last: logIndex(20) }]),
  );
  return missingConfirmations({
    self: 1 as NodeId,
    voters: voters as NodeId[],
    last: logIndex(10),
    confirmations,
    refereeIndex: refereeIndex === undefined ? undefined : logIndex(refereeIndex),
  });
}

describe('node 1 with a copied log that ends at entry 10', () => {
  it.each([
    { voters: [1], voting: [], waiting: [], expected: [] },
    { voters: [1, 2, 3], voting: [2], waiting: [], expected: [3] },
    { voters: [1, 2, 3], voting: [], waiting: [2], expected: [3] },
    { voters: [1, 2, 3], voting: [], waiting: [2, 3], expected: [] },
    { voters: [1, 2, 3], voting: [2, 4], waiting: [], expected: [] },
    { voters: [1, 2, 3, 4], voting: [2, 3], waiting: [], expected: [4] },
    { voters: [1, 2, 3, 4, 5], voting: [2, 3, 4], waiting: [], expected: [] },
    { voters: [1, 2, 3, 4, 5], voting: [2, 3], waiting: [4], expected: [5] },
  ])('of $voters waits for $expected after $voting and the copies $waiting', (row) => {
    expect(missing(row.voters, row.voting, row.waiting)).toEqual(row.expected);
  });

  it('waits for a referee that has not answered, or is ahead of both logs', () => {
    const waits = [undefined, 21, 20].map((index) => missing([1, 2, REFEREE], [2], [], index));
    expect(waits).toEqual([[REFEREE], [REFEREE], []]);
    expect(missing([1, 2, REFEREE], [], [], 10)).toEqual([2]);
  });
});
