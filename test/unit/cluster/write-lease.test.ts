import { expect, it } from 'vitest';
import { LongTransactions } from '../../../src/cluster/core/lease/long-transactions.ts';
import { WholeLease } from '../../../src/cluster/core/lease/whole-lease.ts';
import { LogState } from '../../../src/commit/core/log-state.ts';
import { OLDEST_VERSION } from '../../../src/commit/core/protocol-version.ts';
import type { LogCommand } from '../../../src/commit/core/types.ts';
import { epoch, logIndex, nodeId, type Gid } from '../../../src/runtime/ids.ts';

const [one, two] = [1, 2].map(nodeId);
const gid = 'waiting' as Gid;
const proposal = { type: 'serializable-home', node: two, epoch: epoch(2) } as const;

/** Node 1 of two, which holds the lease. */
function holder() {
  const log = new LogState();
  const append = (command: LogCommand) => log.apply(logIndex(log.index + 1), command);
  for (const node of [one, two]) append({ type: 'admit', node, previous: epoch(0), time: 0 });
  append({ type: 'upgrade', version: OLDEST_VERSION });
  const effects: unknown[] = [];
  const lease = new WholeLease(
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
  return { lease, log, append, effects };
}

it('admits no transaction after it has proposed the next holder, until that node is excluded', () => {
  const { lease, log, append, effects } = holder();
  lease.onWant(two, { t: 'want-lease', term: log.leaseHolder!.term, isUrgent: false }, 0);
  lease.advance(0);
  lease.enter(gid, 1);
  // The request has expired: node 2 no longer asks when it has read the proposal in the log.
  lease.advance(60);
  expect(effects.splice(0)).toEqual([proposal, proposal]);

  append({ type: 'exclude', node: two, epoch: epoch(2), reason: '', time: 0 });
  lease.advance(70);
  expect(effects).toEqual([{ type: 'lease-granted', gid, isHeld: true }]);
});

it('lets a long transaction ask again only when the others have had the lease as long', () => {
  const { lease, append, effects } = holder();
  lease.enter(gid, 0);
  lease.advance(0);
  append(proposal);
  lease.advance(20);
  effects.length = 0;
  lease.enter(gid, 21);
  lease.advance(39);
  expect(effects).toEqual([]);
  lease.advance(40);
  expect(effects).toMatchObject([{ message: { t: 'want-lease' } }]);
});

it('gives a stand-in every list of locks that has waited for a commit', () => {
  const effects: unknown[] = [];
  let committed = logIndex(0);
  const long = new LongTransactions(
    { self: one, resendAfter: 50, heartbeatTimeout: 1000 },
    {
      peers: () => [two],
      isCommitting: () => false,
      committed: () => committed,
      dispatched: () => committed,
      shared: () => undefined,
      emit: (effect) => effects.push(effect),
    },
  );
  const lists = [Uint8Array.of(1), Uint8Array.of(2)];
  for (const locks of lists)
    long.onStandIn(
      two,
      { t: 'stand-in', gid, database: '', dependsOn: logIndex(1), locks, isComplete: true, backend: 1 },
      0,
    );
  committed = logIndex(1);
  long.onCommitted();
  expect(effects).toMatchObject(lists.map((locks) => ({ type: 'hold-locks', locks })));
});
