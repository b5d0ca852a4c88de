import pino from 'pino';
import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest';
import { Conditions } from '../../../src/cluster/conditions.ts';
import { Departure, type DepartureOptions } from '../../../src/cluster/departure.ts';
import { nodeId } from '../../../src/runtime/ids.ts';

const [self, ...others] = [1, 2, 3, 4, 5].map(nodeId);

describe('a node that is stopped on purpose', () => {
  beforeEach(() => void vi.useFakeTimers());
  afterEach(() => void vi.useRealTimers());

  it('leaves within seconds, however long the timeouts are', async () => {
    const node = {
      core: { hasLeft: false, logState: { members: new Map() } },
      step: () => undefined,
      lastHeartbeatOf: () => undefined,
      conditions: new Conditions(),
    };
    const raft = { status: { id: self, role: 'leader', leader: self }, transferLeadership: () => undefined };
    const departure = new Departure({
      ...({ node, raft } as unknown as Pick<DepartureOptions, 'node' | 'raft'>),
      isUp: () => true,
      others,
      heartbeatTimeout: 2000,
      electionTimeout: 60_000,
      log: pino({ level: 'silent' }),
    });
    let isOver = false;
    void departure.leave().then(() => (isOver = true));
    await vi.advanceTimersByTimeAsync(2500);
    expect(isOver).toBe(false);
    await vi.advanceTimersByTimeAsync(600);
    expect(isOver).toBe(true);
  });
});
