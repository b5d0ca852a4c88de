import { expect, it } from 'vitest';
import { HeartbeatTimes } from '../../../src/cluster/heartbeat-times.ts';
import { nodeId } from '../../../src/runtime/ids.ts';

const PEER = nodeId(2);

it('reports a skew that persists, until the clocks agree', () => {
  const times = new HeartbeatTimes();
  for (const at of [0, 1000, 2000]) times.record(PEER, at, 60_000);
  expect(times.skewOf(PEER)).toBe(60_000);
  times.record(PEER, 2250, -3);
  expect(times.skewOf(PEER)).toBeUndefined();
  expect(times.silenceOf(PEER, 3000)).toBe(750);
});

it('does not mistake the heartbeats that were queued during a stall for skew', () => {
  const times = new HeartbeatTimes();
  times.record(PEER, 0, 0);
  for (const late of [9000, 6000, 3000]) times.record(PEER, 10_000, -late);
  expect(times.skewOf(PEER)).toBeUndefined();
});
