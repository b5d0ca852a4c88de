import { expect, it, onTestFinished, vi } from 'vitest';
import { LaggingBlocks } from '../../../src/features/sequences/blocks/lagging-blocks.ts';

it('keeps its connection during a series of new sequences, but not for occasional ones', async () => {
  vi.useFakeTimers();
  onTestFinished(() => void vi.useRealTimers());
  const writer = { run: () => Promise.resolve([]), keepOpen: vi.fn(), release: vi.fn() };
  const blocks = new LaggingBlocks({ self: 1, writer, databases: () => ['app'], isAvailable: () => true } as never);
  const keptWithGaps = async (gap: number) => {
    for (const name of ['a', 'b', 'c']) {
      blocks.changed('app', [name]);
      await vi.advanceTimersByTimeAsync(gap);
    }
    return writer.keepOpen.mock.calls.length;
  };
  expect([await keptWithGaps(10_000), await keptWithGaps(1000)]).toEqual([0, 2]);
});
