import { expect, test } from 'vitest';
import { Participant } from '../../../src/commit/core/participant.ts';
import { formatGid, groupGid } from '../../../src/commit/gid.ts';
import { epoch, logIndex, nodeId, type Gid } from '../../../src/runtime/ids.ts';

const [one, two] = [1, 2].map(nodeId);
const members = [1, 2, 3].map((sequence) =>
  formatGid({ cluster: 'test', node: one, epoch: epoch(1), sequence, clock: 1 }),
);
const group = groupGid(members, 1);
const decided = {
  type: 'decided',
  gid: group,
  members,
  index: logIndex(9),
  database: 'app',
  dependsOn: logIndex(0),
  member: false,
} as const;

/** Returns a participant that has recovered with these prepared transactions. */
function participant(self: typeof one, prepared: readonly Gid[]): Participant {
  const found = new Participant(self, {
    hasEnded: () => false,
    isOwn: () => false,
    isCommitted: () => false,
    isInLog: () => false,
    isClientPrepared: () => false,
    isSettled: () => true,
    unitOf: (gid) => gid,
  });
  found.step({ type: 'recovered', prepared: new Map(prepared.map((gid) => [gid, 'app'])) });
  return found;
}

test('after a restart the origin of a group commits what is left of it', () => {
  const origin = participant(one, members.slice(1));
  expect(origin.step(decided).map(({ type }) => type)).not.toContain('missing');
  expect(origin.state(group)).toBe('decided');
  expect(origin.gidsToCommit(group)).toEqual(members.slice(1));

  // The node restarts again partway through the group's commits.
  origin.step({ type: 'recovered', prepared: new Map([[members[2], 'app']]) });
  origin.step(decided);
  expect(origin.gidsToCommit(group)).toEqual([members[2]]);
  origin.step({ type: 'committed', index: logIndex(9) });
  expect(origin.list()).toEqual([]);
});

test('a later entry that blocks an earlier one is rolled back once it is fetched, and replayed in its turn', () => {
  const earlier = formatGid({ cluster: 'test', node: one, epoch: epoch(1), sequence: 4, clock: 1 });
  const node = participant(two, [group]);
  node.step({ ...decided, gid: earlier, members: undefined, index: logIndex(7) });
  node.step(decided);
  const blocked = (isFetched: boolean) =>
    node.step({ type: 'blocked', gid: earlier, holder: { type: 'transaction', gid: group, isFetched } });
  expect(blocked(false)).toEqual([]);
  expect(blocked(true)).toEqual([{ type: 'rollback-prepared', gid: group, database: 'app' }]);
  expect(blocked(true)).toEqual([]);
  expect(node.step({ type: 'rolled-back', gid: group })).toEqual([]);
  expect(node.step({ type: 'committed', index: logIndex(8) })).toMatchObject([
    { type: 'missing', gid: group, members },
  ]);
});

test('a group that was never prepared on this node is fetched as a whole', () => {
  expect(participant(one, []).step(decided)).toMatchObject([{ type: 'missing', gid: group, members }]);
});

test('on other nodes, a group is prepared under its own gid', () => {
  const other = participant(two, [group]);
  other.step(decided);
  expect(other.gidsToCommit(group)).toEqual([group]);
});

test('a copy of a prepared transaction is replaced by the group in which it is announced', () => {
  const copy = participant(two, [members[0]]);
  const announced = { type: 'announced', gid: group, members, database: 'app', dependsOn: logIndex(0) } as const;
  expect(copy.step(announced)).toMatchObject([
    { type: 'rollback-prepared', gid: members[0] },
    { type: 'release', gid: members[0] },
    { type: 'apply', gid: group },
  ]);
});

test('a transaction with its own vote stays prepared if its dissolved group is announced late', () => {
  const other = participant(two, []);
  const announced = { type: 'announced', database: 'app', dependsOn: logIndex(0) } as const;
  other.step({ ...announced, gid: members[0] });
  expect(other.step({ type: 'applied', gid: members[0] })).toMatchObject([{ type: 'vote' }]);
  expect(other.step({ ...announced, gid: group, members })).toEqual([{ type: 'release', gid: group }]);
  expect(other.state(members[0])).toBe('prepared');
});

test('a copy that its group may still replace gets no unsolicited vote', () => {
  const copy = participant(two, members.slice(0, 2));
  copy.step({ type: 'announced', gid: members[1], database: 'app', dependsOn: logIndex(0) });
  expect(copy.step({ type: 'admitted' })).toEqual([{ type: 'vote', to: one, gid: members[1] }]);
});
