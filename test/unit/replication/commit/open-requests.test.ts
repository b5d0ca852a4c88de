import { describe, expect, it } from 'vitest';
import { CommitProgress } from '../../../../src/commit/core/commit-progress.ts';
import type { DueCommit } from '../../../../src/commit/core/commit-queue.ts';
import { remainder } from '../../../../src/replication/commit/open-requests.ts';
import { logIndex, type Gid } from '../../../../src/runtime/ids.ts';

const names = ['first', 'second'] as Gid[];
const entry: DueCommit = {
  index: logIndex(7),
  gid: 'group' as Gid,
  members: names,
  names,
  database: 'd',
  time: 1,
  dependsOn: logIndex(0),
  notify: false,
};

const left = (position: number, prepared: readonly string[]) =>
  remainder(entry, {
    progress: new CommitProgress([[logIndex(position)]]),
    prepared: new Map(prepared.map((name) => [name as Gid, 'd'])),
  })?.names;

describe('the remaining work of a commit whose connection was lost', () => {
  it('is nothing if the replication origin has reached it', () => expect(left(7, [])).toEqual([]));
  it('is everything if nothing was committed', () => expect(left(6, names)).toEqual(names));
  it('is the last of a group when the others are committed', () => expect(left(6, ['second'])).toEqual(['second']));
  it('is unknown if it is neither committed nor prepared', () => expect(left(6, [])).toBeUndefined());
});
