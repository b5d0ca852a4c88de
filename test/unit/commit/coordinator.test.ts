import { expect, test } from 'vitest';
import { Coordinator, type CoordinatorEffect } from '../../../src/commit/core/coordinator.ts';
import { LogState } from '../../../src/commit/core/log-state.ts';
import { formatGid, groupGid } from '../../../src/commit/gid.ts';
import { epoch, logIndex, nodeId } from '../../../src/runtime/ids.ts';

const [one, two, three] = [1, 2, 3].map(nodeId);
const gid = formatGid({ cluster: 'test', node: one, epoch: epoch(1), sequence: 1, clock: 1 });
const error = { sqlstate: '40001', message: 'lost a conflict' };
const types = (effects: readonly CoordinatorEffect[]) => effects.map(({ type }) => type);

/** A transaction of node 1 that has been proposed to node 2, with the votes of both. */
function proposing(): Coordinator {
  const coordinator = new Coordinator({ self: one, resendAfter: 100, voteTimeout: 1000, decisionTimeout: 2000 });
  coordinator.step({
    type: 'members',
    members: new Map([
      [one, epoch(1)],
      [two, epoch(2)],
    ]),
  });
  coordinator.step({ type: 'leader', leader: { node: two, term: 1 } });
  coordinator.step({ type: 'begin', gid, database: 'app', everywhere: false, dependsOn: logIndex(0), now: 0 });
  coordinator.step({ type: 'prepared', gid, now: 0 });
  coordinator.step({ type: 'announced', gid, now: 0 });
  const effects = coordinator.step({ type: 'vote', gid, node: two, epoch: epoch(2) });
  expect(effects).toMatchObject([{ type: 'propose', attempt: 1 }]);
  return coordinator;
}

test('only the refusal of the last proposal is final', () => {
  const coordinator = proposing();
  expect(coordinator.step({ type: 'tick', now: 100 })).toMatchObject([{ type: 'propose', attempt: 2 }]);
  expect(coordinator.step({ type: 'abort', gid, error })).toEqual([]);
  const reason = { type: 'votes-missing', nodes: [three] } as const;
  expect(coordinator.step({ type: 'rejected', gid, term: 1, attempt: 1, reason })).toEqual([]);
  expect(types(coordinator.step({ type: 'rejected', gid, term: 1, attempt: 2, reason }))).toContain(
    'rollback-prepared',
  );
});

test('a proposal is repeated with the existing votes, even if a new member has yet to vote', () => {
  const coordinator = proposing();
  coordinator.step({
    type: 'members',
    members: new Map([
      [one, epoch(1)],
      [two, epoch(2)],
      [three, epoch(9)],
    ]),
  });
  const effects = coordinator.step({ type: 'tick', now: 100 });
  expect(effects).toMatchObject([
    {
      type: 'propose',
      votes: [
        [two, 2],
        [one, 1],
      ],
    },
  ]);
});

test("a member's vote timeout starts at its admission", () => {
  const coordinator = proposing();
  coordinator.step({ type: 'tick', now: 900 });
  coordinator.step({
    type: 'members',
    members: new Map([
      [one, epoch(1)],
      [two, epoch(2)],
      [three, epoch(9)],
    ]),
  });
  const reason = { type: 'votes-missing', nodes: [three] } as const;
  coordinator.step({ type: 'rejected', gid, term: 1, attempt: 2, reason });
  coordinator.step({
    type: 'members',
    members: new Map([
      [one, epoch(1)],
      [two, epoch(2)],
      [three, epoch(10)],
    ]),
  });
  expect(types(coordinator.step({ type: 'tick', now: 1500 }))).not.toContain('suspect');
  expect(types(coordinator.step({ type: 'tick', now: 1900 }))).toContain('suspect');
});

test('a member that does not vote is suspected before the transaction is aborted, however short the timeout', () => {
  const coordinator = new Coordinator({ self: one, resendAfter: 100, voteTimeout: 5000, decisionTimeout: 2000 });
  const members = new Map([one, two, three].map((node) => [node, epoch(1)]));
  coordinator.step({ type: 'members', members });
  coordinator.step({ type: 'leader', leader: { node: two, term: 1 } });
  coordinator.step({ type: 'begin', gid, database: 'app', everywhere: false, dependsOn: logIndex(0), now: 0 });
  coordinator.step({ type: 'prepared', gid, now: 0 });
  coordinator.step({ type: 'announced', gid, now: 0 });
  coordinator.step({ type: 'vote', gid, node: two, epoch: epoch(1) });
  expect(types(coordinator.step({ type: 'tick', now: 1900 }))).not.toContain('suspect');
  const effects = coordinator.step({ type: 'tick', now: 2000 });
  expect(effects).toContainEqual({ type: 'suspect', node: three, epoch: epoch(1), gid });
  expect(types(effects)).toContain('rollback-prepared');
});

test('while decoding makes progress, no member is suspected and the transaction is not aborted', () => {
  const coordinator = new Coordinator({ self: one, resendAfter: 100, voteTimeout: 1000, decisionTimeout: 2000 });
  coordinator.step({ type: 'members', members: new Map([one, two].map((node) => [node, epoch(1)])) });
  coordinator.step({ type: 'leader', leader: { node: two, term: 1 } });
  coordinator.step({ type: 'begin', gid, database: 'app', everywhere: false, dependsOn: logIndex(0), now: 0 });
  coordinator.step({ type: 'prepared', gid, now: 0 });
  coordinator.step({ type: 'decoding', database: 'other', now: 500 });
  coordinator.step({ type: 'decoding', database: 'app', now: 1500 });
  expect(coordinator.list()).toMatchObject([{ waitsFor: 'the decoding of its changes on this node' }]);
  expect(coordinator.step({ type: 'tick', now: 3000 })).not.toContainEqual(
    expect.objectContaining({ type: 'suspect' }),
  );
  coordinator.step({ type: 'announced', gid, now: 3100 });
  expect(types(coordinator.step({ type: 'tick', now: 4000 }))).not.toContain('suspect');
  // A second announcement, as after a lost decoder connection, does not restart the vote timeout.
  coordinator.step({ type: 'announced', gid, now: 4050 });
  expect(types(coordinator.step({ type: 'tick', now: 4100 }))).toContain('suspect');
});

test('a transaction that is never decoded is aborted, and no peer is suspected', () => {
  const coordinator = new Coordinator({ self: one, resendAfter: 100, voteTimeout: 1000, decisionTimeout: 2000 });
  coordinator.step({ type: 'members', members: new Map([one, two].map((node) => [node, epoch(1)])) });
  coordinator.step({ type: 'begin', gid, database: 'app', everywhere: false, dependsOn: logIndex(0), now: 0 });
  coordinator.step({ type: 'prepared', gid, now: 0 });
  const effects = types(coordinator.step({ type: 'tick', now: 2000 }));
  expect(effects).toContain('rollback-prepared');
  expect(effects).not.toContain('suspect');
  expect(coordinator.step({ type: 'rolled-back', gid })).toMatchObject([
    {
      type: 'answer',
      outcome: { type: 'aborted', error: { sqlstate: '57P03', message: expect.stringContaining('decoded') as string } },
    },
    { type: 'release' },
  ]);
});

test('a vote counts under the epoch that it was given in, and no other', () => {
  const logState = new LogState();
  logState.apply(logIndex(1), { type: 'admit', node: one, previous: epoch(0), time: 0 });
  logState.apply(logIndex(2), { type: 'admit', node: two, previous: epoch(0), time: 0 });
  logState.apply(logIndex(3), { type: 'admit', node: two, previous: epoch(2), time: 0 });
  const command = { type: 'commit', gid, database: 'app', time: 0, dependsOn: logIndex(0), notify: false } as const;
  const check = (second: number) =>
    logState.check(
      command,
      new Map([
        [one, epoch(1)],
        [two, epoch(second)],
      ]),
      logIndex(3),
      1,
    );
  expect(check(2)).toEqual({ type: 'votes-missing', nodes: [two] });
  expect(check(3)).toBeUndefined();
});

test('an abort is reported to the client once, even if PostgreSQL cannot roll back', () => {
  const coordinator = new Coordinator({ self: one, resendAfter: 100, voteTimeout: 1000, decisionTimeout: 2000 });
  coordinator.step({ type: 'members', members: new Map([one, two].map((node) => [node, epoch(node)])) });
  coordinator.step({ type: 'begin', gid, database: 'app', everywhere: false, dependsOn: logIndex(0), now: 0 });
  coordinator.step({ type: 'prepared', gid, now: 0 });
  coordinator.step({ type: 'announced', gid, now: 0 });
  expect(types(coordinator.step({ type: 'vote', gid, node: two, epoch: epoch(2), error }))).toContain(
    'rollback-prepared',
  );
  expect(types(coordinator.step({ type: 'tick', now: 10 }))).not.toContain('answer');
  expect(types(coordinator.step({ type: 'tick', now: 1000 }))).toContain('answer');
  expect(types(coordinator.step({ type: 'rolled-back', gid }))).not.toContain('answer');
});

const names = [2, 3].map((sequence) => formatGid({ cluster: 'test', node: one, epoch: epoch(1), sequence, clock: 2 }));
const group = groupGid(names, 1);

/** Returns node 1's coordinator with a group of two transactions. */
function grouped(): Coordinator {
  const coordinator = new Coordinator({ self: one, resendAfter: 5000, voteTimeout: 1000, decisionTimeout: 2000 });
  const members = new Map([one, two].map((node) => [node, epoch(node)]));
  coordinator.step({ type: 'members', members });
  coordinator.step({ type: 'leader', leader: { node: two, term: 1 } });
  names.forEach((name, at) => {
    const dependsOn = logIndex(7 - at);
    coordinator.step({ type: 'begin', gid: name, database: 'app', everywhere: false, dependsOn, now: 0 });
    coordinator.step({ type: 'prepared', gid: name, now: 0 });
  });
  coordinator.step({ type: 'group', gid: group, members: names, now: 0 });
  coordinator.step({ type: 'announced', gid: group, now: 0 });
  return coordinator;
}

test('a group is proposed once, and depends on all that any of its members can have seen', () => {
  const effects = grouped().step({ type: 'vote', gid: group, node: two, epoch: epoch(2) });
  expect(effects).toMatchObject([{ type: 'propose', gid: group, members: names, dependsOn: 7 }]);
});

test('a refused group is announced again one by one, and an abort ends only its own transaction', () => {
  const alone = names.map((gid) => ({ type: 'announce-alone', gid }));
  const refused = grouped().step({ type: 'vote', gid: group, node: two, epoch: epoch(2), error });
  expect(refused).toEqual([{ type: 'tell-aborted', gid: group }, { type: 'release', gid: group }, ...alone]);

  const givenUp = grouped().step({ type: 'abort', gid: names[0], error });
  expect(givenUp).toContainEqual({ type: 'rollback-prepared', gid: names[0], database: 'app' });
  expect(givenUp).toContainEqual(alone[1]);
});

test('a group whose votes do not arrive is dissolved before any member is suspected', () => {
  const coordinator = grouped();
  expect(coordinator.step({ type: 'tick', now: 499 })).toEqual([]);
  expect(types(coordinator.step({ type: 'tick', now: 500 }))).toContain('announce-alone');
});

test('each client of a group is answered with its own commit, unless something older is not committed here', () => {
  const decided = (): Coordinator => {
    const coordinator = grouped();
    coordinator.step({ type: 'vote', gid: group, node: two, epoch: epoch(2) });
    coordinator.step({ type: 'decided', gid: group, index: logIndex(9) });
    return coordinator;
  };
  const [first, last] = names.map((gid) => ({ type: 'answer', gid, outcome: { type: 'committed', index: 9 } }));
  const strict = decided();
  strict.step({ type: 'committed', node: one, index: logIndex(8) });
  expect(strict.step({ type: 'member-committed', gid: names[0] })).toEqual([first]);
  expect(strict.step({ type: 'committed', node: one, index: logIndex(9) })).toEqual([last]);

  const relaxed = decided();
  relaxed.step({ type: 'committed', node: one, index: logIndex(7) });
  expect(relaxed.step({ type: 'member-committed', gid: names[0] })).toEqual([]);
  expect(relaxed.step({ type: 'committed', node: one, index: logIndex(9) })).toEqual([first, last]);
});

test('every client of a decided group is answered, and after a crash only what is left is committed', () => {
  const coordinator = grouped();
  coordinator.step({ type: 'vote', gid: group, node: two, epoch: epoch(2) });
  coordinator.step({ type: 'decided', gid: group, index: logIndex(9) });
  coordinator.step({ type: 'recovered', prepared: new Set([names[1]]) });
  expect(coordinator.gidsToCommit(group)).toEqual([names[1]]);
  const outcome = { type: 'committed', index: 9 };
  expect(coordinator.step({ type: 'committed', node: one, index: logIndex(9) })).toEqual(
    names.map((gid) => ({ type: 'answer', gid, outcome })),
  );
  expect(coordinator.has(group)).toBe(false);
});

test('a vote for an unprepared transaction waits for its session, without the voter counting as slow', () => {
  const coordinator = proposing();
  const unpreparedGid = formatGid({ cluster: 'test', node: one, epoch: epoch(1), sequence: 2, clock: 2 });
  const vote = { gid: unpreparedGid, node: two, epoch: epoch(2) };
  coordinator.step({
    type: 'begin',
    gid: unpreparedGid,
    database: 'app',
    everywhere: false,
    dependsOn: logIndex(0),
    isUnprepared: true,
    now: 0,
  });
  coordinator.step({ type: 'prepared', gid: unpreparedGid, now: 0 });
  coordinator.step({ type: 'announced', gid: unpreparedGid, now: 0 });
  expect(coordinator.step({ type: 'vote', ...vote })).toEqual([{ type: 'confirm-held', ...vote }]);
  expect(types(coordinator.step({ type: 'tick', now: 1500 }))).not.toContain('suspect');
  expect(coordinator.step({ type: 'still-held', ...vote })).toMatchObject([{ type: 'propose', gid: unpreparedGid }]);
});
