import { expect, it } from 'vitest';
import { Proposals } from '../../../src/cluster/core/proposals.ts';
import type { NodeSettings } from '../../../src/cluster/core/types.ts';
import { LogState } from '../../../src/commit/core/log-state.ts';
import { epoch, logIndex, nodeId } from '../../../src/runtime/ids.ts';

it('a new cluster is upgraded before its last node is admitted, although the leader has had no heartbeat', () => {
  const voters = [1, 2, 3].map(nodeId);
  const appended: string[] = [];
  const all: Proposals[] = voters.map(
    (self) =>
      new Proposals({ self, voters, minimumMembers: 2 } as Partial<NodeSettings> as NodeSettings, {
        logState: () => new LogState(),
        readUpTo: () => logIndex(0),
        now: () => 0,
        wall: () => 0,
        mayAdmit: () => true,
        rejected: () => expect.unreachable(),
        emit: (effect) => {
          if (effect.type === 'append') appended.push(effect.command.type);
          if (effect.type === 'send' && effect.message.t === 'propose') all[0].onProposal(self, effect.message);
        },
      }),
  );
  for (const [n, proposals] of all.entries()) {
    proposals.onLeadership({ type: 'leadership', leader: voters[0], term: 1, ready: true });
    proposals.requestAdmission({ type: 'admit', node: voters[n], previous: epoch(0), time: 0 }, true);
  }
  expect(appended).toEqual(['admit', 'admit', 'upgrade', 'admit']);
});
