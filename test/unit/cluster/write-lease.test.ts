import { expect, it } from 'vitest';
import { WriteLease } from '../../../src/cluster/core/write-lease.ts';
import { LogState } from '../../../src/commit/core/log-state.ts';
import { LEASE_SINCE } from '../../../src/commit/core/protocol-version.ts';
import type { LogCommand } from '../../../src/commit/core/types.ts';
import { epoch, logIndex, nodeId, type Gid } from '../../../src/runtime/ids.ts';

it('admits no transaction after it has proposed the next holder, until that node is excluded', () => {
  const [one, two] = [1, 2].map(nodeId);
  const log = new LogState();
  const append = (command: LogCommand) => log.apply(logIndex(log.index + 1), command);
  for (const node of [one, two]) append({ type: 'admit', node, previous: epoch(0), time: 0 });
  append({ type: 'upgrade', version: LEASE_SINCE });
  const effects: unknown[] = [];
  const lease = new WriteLease(
    { self: one, resendAfter: 50, heartbeatTimeout: 1000, lease: { slice: 10, patience: 100 } },
    {
      epoch: () => epoch(1),
      acceptsWrites: () => true,
      logState: () => log,
      committed: () => log.index,
      shareLocks: () => undefined,
      isSharing: () => false,
      propose: (command) => effects.push(command),
      emit: (effect) => effects.push(effect),
    },
  );
  const proposal = { type: 'serializable-home', node: two, epoch: epoch(2) };
  const gid = 'waiting' as Gid;

  lease.onWant(two, { t: 'want-lease', term: log.home!.term, isUrgent: false }, 0);
  lease.advance(0);
  lease.enter(gid, 1);
  // The request has expired: node 2 no longer asks when it has read the proposal in the log.
  lease.advance(60);
  expect(effects.splice(0)).toEqual([proposal, proposal]);

  append({ type: 'exclude', node: two, epoch: epoch(2), reason: '', time: 0 });
  lease.advance(70);
  expect(effects).toEqual([{ type: 'lease-granted', gid, isHeld: true }]);
});
