import { describe, expect, it, vi } from 'vitest';
import { OutcomeUnavailable, Outcomes } from '../../../src/cluster/clients/outcomes.ts';
import { NO_LEADER } from '../../../src/commit/core/reports.ts';
import { formatGid } from '../../../src/commit/gid.ts';
import { logIndex, nodeId, type Epoch, type NodeId } from '../../../src/runtime/ids.ts';

const [self, peer] = [nodeId(1), nodeId(2)];
const gid = formatGid({ cluster: 'test', node: peer, epoch: 3 as Epoch, sequence: 1, clock: 1 });

/** A node that leads, knows that the log is committed up to 9, and has read it up to `applied`. */
function setUp(firstIndex = logIndex(1)) {
  const [warn, debug] = [vi.fn(), vi.fn()];
  const log = { applied: logIndex(7), leader: self as NodeId | null, awaitsLeader: false };
  const outcomes = new Outcomes({
    self,
    log: {
      readIndex: () => Promise.resolve(logIndex(9)),
      entries: () => [],
      firstIndex,
      get leader() {
        return log.leader;
      },
    },
    awaitsLeader: () => log.awaitsLeader,
    applied: () => log.applied,
    logger: { warn, debug },
    members: () => [self, peer],
    hasEnded: () => true,
    isInProgress: () => false,
    send: () => false,
    timeout: 1000,
  });
  return { log, outcomes, warn, debug };
}

describe('the outcome of a transaction', () => {
  it('is reported once the log has been read up to the time of the request', async () => {
    const { log, outcomes } = setUp();
    const answer = outcomes.outcome(gid);
    await Promise.resolve();
    log.applied = logIndex(9);
    outcomes.onApplied();
    expect(await answer).toBe('aborted');
  });

  it('is unknown, with a warning, if the log is compacted and the other member does not answer', async () => {
    const { log, outcomes, warn } = setUp(logIndex(8));
    log.applied = logIndex(9);
    expect(await outcomes.outcome(gid)).toBe('unknown');
    expect(warn.mock.calls).toEqual([
      [
        { err: expect.objectContaining({ message: 'there is no link to node 2' }) as Error, gid },
        'could not ask node 2 for the outcome of a transaction',
      ],
    ]);
  });

  it('is withheld from a peer, with the reason in the log, if there is no leader', async () => {
    const { log, outcomes, debug } = setUp();
    log.leader = null;
    await outcomes.onMessage(peer, { t: 'outcome', id: 1, gid });
    expect(debug.mock.calls).toEqual([[{ request: 'outcome' }, `could not answer node 2: ${NO_LEADER}`]]);
  });

  it('is reported by the next leader, if a leader is expected', async () => {
    const { log, outcomes } = setUp();
    log.leader = null;
    await expect(outcomes.readIndex()).rejects.toThrow(new OutcomeUnavailable(NO_LEADER));
    log.awaitsLeader = true;
    const answer = outcomes.readIndex();
    setTimeout(() => (log.leader = self), 10);
    expect(await answer).toBe(9);
  });

  it('is unknown if the node is cut off and cannot read the log in time', async () => {
    vi.useFakeTimers();
    try {
      const { outcomes } = setUp();
      const answer = expect(outcomes.outcome(gid)).rejects.toThrow(
        new OutcomeUnavailable('it has read the decision log up to entry 7 and needs it up to entry 9'),
      );
      await vi.advanceTimersByTimeAsync(1000);
      await answer;
      // The request that timed out must leave no waiter or timer behind.
      outcomes.onApplied();
      expect(vi.getTimerCount()).toBe(0);
    } finally {
      vi.useRealTimers();
    }
  });
});
