import { describe, expect, it } from 'vitest';
import { SyncPace } from '../../../src/consensus/sync-pace.ts';

/** Simulates `syncs` syncs of the given duration, and returns how many ran on the event loop. */
function inPlace(pace: SyncPace, syncs: number, milliseconds: number): number {
  let count = 0;
  for (let i = 0; i < syncs; i++) {
    if (!pace.useEventLoop()) continue;
    count += 1;
    pace.recordDuration(milliseconds);
  }
  return count;
}

describe('where syncs run', () => {
  it('on the event loop for a fast disk', () => {
    expect(inPlace(new SyncPace(), 5000, 0.15)).toBe(5000);
  });

  it('almost always in the thread pool for a slow disk', () => {
    expect(inPlace(new SyncPace(), 5000, 8)).toBe(5);
    expect(inPlace(new SyncPace(), 5000, 2)).toBeLessThan(20);
  });

  it('in the thread pool for a while after a slow sync, then on the event loop again', () => {
    const pace = new SyncPace();
    expect(inPlace(pace, 100, 0.1)).toBe(100);
    expect(inPlace(pace, 1, 30)).toBe(1);
    expect(inPlace(pace, 1000, 0.1)).toBe(0);
    expect(inPlace(pace, 1000, 0.1)).toBe(1000);
  });
});
