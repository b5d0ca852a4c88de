import { afterEach, beforeEach, expect, it, vi } from 'vitest';
import { InputThrottle } from '../../../src/session/frontend/input-throttle.ts';

beforeEach(() => void vi.useFakeTimers());
afterEach(() => void vi.useRealTimers());

function setUp(count: number) {
  const clock = { now: 0 };
  const pausedReaders = new Set<number>();
  const released: number[] = [];
  const rounds = new InputThrottle(() => clock.now);
  const readers = Array.from({ length: count }, (_, i) => ({
    hold: () => void pausedReaders.add(i),
    release: () => {
      pausedReaders.delete(i);
      released.push(i);
    },
  }));
  for (const reader of readers) rounds.add(reader);
  return { clock, held: pausedReaders, released, rounds, readers };
}

it('pauses all readers when an iteration takes too long, and resumes them in batches', async () => {
  const { clock, held: pausedReaders, released, rounds, readers } = setUp(100);
  clock.now = 99;
  rounds.worked();
  expect(pausedReaders.size).toBe(0);
  clock.now = 100;
  rounds.worked();
  expect(pausedReaders.size).toBe(100);
  await vi.advanceTimersToNextTimerAsync();
  expect([pausedReaders.size, released.at(-1)]).toEqual([68, 31]);
  // The resumed readers take too long again, and move to the end of the queue.
  clock.now = 250;
  rounds.worked();
  expect(pausedReaders.size).toBe(100);
  rounds.delete(readers[32]);
  released.length = 0;
  for (let go = 0; go < 4; go++) await vi.advanceTimersToNextTimerAsync();
  expect(released).toEqual([
    ...Array.from({ length: 67 }, (_, i) => i + 33),
    ...Array.from({ length: 32 }, (_, i) => i),
  ]);
});

it('leaves few readers alone, and stops its timer for them', () => {
  const { clock, held: pausedReaders, rounds, readers } = setUp(65);
  expect(vi.getTimerCount()).toBe(1);
  rounds.delete(readers[0]);
  expect(vi.getTimerCount()).toBe(0);
  clock.now = 10_000;
  rounds.worked();
  expect(pausedReaders.size).toBe(0);
});
