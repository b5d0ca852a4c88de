import { describe, expect, it } from 'vitest';
import { HybridClock } from '../../../src/runtime/hybrid-clock.ts';

const HOURS = 3_600_000;
/** A machine with an adjustable wall clock and a monotonic clock. */
class Machine {
  wall = 1_700_000_000_000;
  monotonic = 5;
  readonly clock = new HybridClock(
    () => this.wall,
    () => this.monotonic,
  );

  pass(milliseconds: number): void {
    this.wall += milliseconds;
    this.monotonic += milliseconds;
  }
}

describe('the hybrid clock', () => {
  it('follows the wall clock, and never repeats a reading', () => {
    const machine = new Machine();
    const first = machine.clock.next();
    expect(first).toBe(machine.wall * 1024);
    expect(machine.clock.next()).toBe(first + 1);
    machine.pass(10);
    expect(machine.clock.next()).toBe(first + 10 * 1024);
  });

  it('keeps its rate when the wall clock is set back, and follows it forward', () => {
    const machine = new Machine();
    const before = machine.clock.next();
    machine.wall -= 5 * HOURS;
    machine.pass(10);
    expect(machine.clock.next()).toBe(before + 10 * 1024);
    machine.wall += 20 * HOURS;
    expect(machine.clock.next()).toBe(machine.wall * 1024);
  });

  it('gives a node with a correct clock no advantage over nodes whose clocks are ahead', () => {
    const ahead = new Machine();
    const right = new Machine();
    ahead.wall += 5 * HOURS;
    right.clock.receive(ahead.clock.next());
    // Without further messages, both hybrid clocks advance at the same rate.
    for (const machine of [ahead, right]) machine.pass(1000);
    expect(Math.abs(right.clock.next() - ahead.clock.next())).toBeLessThan(1024);
  });

  it('lags after a restart with a wrong clock only until it receives a reading from a peer', () => {
    const others = new Machine();
    const restarted = new Machine();
    restarted.wall -= 5 * HOURS;
    const stale = restarted.clock.next();
    expect(stale).toBeLessThan(others.clock.next());
    const heard = others.clock.next();
    restarted.clock.receive(heard);
    expect(restarted.clock.next()).toBeGreaterThan(heard);
  });
});
