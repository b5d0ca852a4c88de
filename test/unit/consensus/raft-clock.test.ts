import { afterEach, beforeEach, expect, it, vi } from 'vitest';
import { RaftClock } from '../../../src/consensus/raft-clock.ts';

/** A fake voter that times out at the fifth tick after `elapsed` is reset. */
class Voter {
  elapsed = 0;
  acted: number[] = [];
  ticks = 0;

  get uneventfulTicks(): number {
    return Math.max(0, 4 - this.elapsed);
  }

  tick(): void {
    this.ticks += 1;
    this.elapsed += 1;
    if (this.elapsed < 5) return;
    this.acted.push(Date.now());
    this.elapsed = 0;
  }
}

beforeEach(() => void vi.useFakeTimers({ now: 0 }));
afterEach(() => void vi.useRealTimers());

const start = (voter: Voter, late?: (milliseconds: number) => void): RaftClock => {
  const clock = new RaftClock(voter, { tick: 50, now: () => Date.now(), ...(late && { late }) });
  clock.start();
  return clock;
};

it('wakes only for ticks with a deadline, but counts all ticks', () => {
  const voter = new Voter();
  let woken = 0;
  start(voter, () => (woken += 1));
  vi.advanceTimersByTime(1000);
  expect(voter.acted).toEqual([250, 500, 750, 1000]);
  expect([voter.ticks, woken]).toEqual([20, 4]);
});

it('counts the elapsed ticks before it handles a message', () => {
  const voter = new Voter();
  const clock = start(voter);
  vi.advanceTimersByTime(220);
  clock.catchUp();
  expect(voter.elapsed).toBe(4);
  voter.elapsed = 0;
  clock.adjust();
  vi.advanceTimersByTime(229);
  expect(voter.acted).toEqual([]);
  vi.advanceTimersByTime(1);
  expect(voter.acted).toEqual([450]);
});

it('times out earlier when an event shortens its deadline', () => {
  const voter = new Voter();
  const clock = start(voter);
  clock.catchUp();
  voter.elapsed = 3;
  clock.adjust();
  vi.advanceTimersByTime(100);
  expect(voter.acted).toEqual([100]);
});

it('a stalled process reads pending messages before it acts on a timeout', () => {
  const voter = new Voter();
  const clock = start(voter);
  vi.setSystemTime(5000);
  vi.advanceTimersByTime(250);
  expect([voter.acted, voter.elapsed]).toEqual([[], 4]);
  clock.catchUp();
  voter.elapsed = 0;
  clock.adjust();
  vi.advanceTimersByTime(200);
  expect(voter.acted).toEqual([]);
});
