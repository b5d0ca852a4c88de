import { expect, it } from 'vitest';
import { Membership } from '../../../src/cluster/core/membership.ts';
import { NodeContext } from '../../../src/cluster/core/node-context.ts';
import { logIndex } from '../../../src/runtime/ids.ts';

it.each([
  [500, undefined],
  [3000, 'it is catching up with the cluster'],
])('after %i ms without a leader, a member that has yet to read the log has the refusal %j', (time, refusal) => {
  const node = new NodeContext(
    { self: 1, heartbeatTimeout: 2000, voteTimeout: 10_000, resendAfter: 500 } as never,
    { startedAt: 0, queue: { length: 0, committed: 1 }, state: { lastEpoch: () => 0 } } as never,
  );
  const proposals = { leader: {} as object | undefined, requestAdmission: () => undefined };
  const proof = { isOverdue: false, validUntil: 1500 };
  let hasCurrentLog = false;
  const membership = new Membership(node, {
    proposals: proposals as never,
    voting: { problem: undefined },
    exclusions: {} as never,
    proof,
    locks: {} as never,
    lostClientPrepared: () => [],
    hasCurrentLog: () => hasCurrentLog,
    impairments: () => [],
  });
  membership.endRecovery();
  membership.tick();
  membership.onOwnEntry(logIndex(1), { type: 'admit' } as never);
  expect(membership.refusal).toBeUndefined();

  proposals.leader = undefined;
  membership.onLeaderChanged(true);
  node.onTick(time, time);
  membership.tick();
  proposals.leader = {};
  membership.tick();
  expect(membership.refusal).toBe(refusal);
  hasCurrentLog = true;
  expect(membership.refusal).toBe(refusal);
  proof.validUntil += time;
  expect(membership.refusal).toBeUndefined();
});
