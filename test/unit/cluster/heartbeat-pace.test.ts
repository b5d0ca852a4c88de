import { expect, it } from 'vitest';
import { HeartbeatPace, type HeartbeatState } from '../../../src/cluster/heartbeat-pace.ts';
import type { Epoch, LogIndex } from '../../../src/runtime/ids.ts';
import { HEARTBEAT } from '../../support/heartbeat.ts';

const state = (change: Partial<HeartbeatState> = {}): HeartbeatState => ({
  ...HEARTBEAT,
  committed: 5 as LogIndex,
  epoch: 2 as Epoch,
  postgres: true,
  bypassed: false,
  needed: undefined,
  ...change,
});

it('a change is sent at the next interval, and an unchanged heartbeat eight times per timeout', () => {
  const pace = new HeartbeatPace(100, 2000);
  expect(pace.isDue(state(), 0)).toBe(true);
  const quiet = Array.from({ length: 20 }, (_, i) => (i + 1) * 100).filter((now) => pace.isDue(state(), now));
  expect(quiet).toEqual([300, 600, 900, 1200, 1500, 1800]);
  expect(pace.isDue(state({ postgres: false }), 2010)).toBe(true);
  expect(pace.isDue(state({ postgres: false, needed: 3 as LogIndex }), 2020)).toBe(true);
  expect(pace.isDue(state({ postgres: false, needed: 3 as LogIndex }), 2030)).toBe(false);
});

it('a peer that is reachable again gets a heartbeat at once', () => {
  const pace = new HeartbeatPace(100, 2000);
  pace.isDue(state(), 0);
  pace.forceNext();
  expect(pace.isDue(state(), 1)).toBe(true);
});

it('polls less often while idle, until something happens', () => {
  const pace = new HeartbeatPace(100, 2000);
  const delays = Array.from({ length: 22 }, () => pace.next());
  expect(delays.slice(0, 20)).toEqual(Array.from({ length: 20 }, () => 100));
  expect(delays.slice(20)).toEqual([250, 250]);
  pace.wake();
  expect(pace.next()).toBe(100);
});

it('an idle node sends its heartbeat a little early when it is awake anyway', () => {
  const pace = new HeartbeatPace(100, 2000);
  pace.isDue(state(), 0);
  expect(pace.isNearlyDue(200)).toBe(false);
  while (!pace.isIdle) pace.next();
  expect([100, 200].map((now) => pace.isNearlyDue(now))).toEqual([false, true]);
  expect([100, 200, 201].map((now) => pace.isDue(state(), now))).toEqual([false, true, false]);
});
