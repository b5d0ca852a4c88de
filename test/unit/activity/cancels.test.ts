import { expect, it, vi } from 'vitest';
import { Cancels } from '../../../src/features/activity/cancels.ts';
import { nodeId } from '../../../src/runtime/ids.ts';

it('forwards a burst of cancel requests, warns once of the rest, and resumes later', async () => {
  const now = vi.spyOn(performance, 'now').mockReturnValue(0);
  const [send, log] = [vi.fn(() => false), { debug: vi.fn(), warn: vi.fn() }];
  const cancels = new Cancels({ peers: () => [nodeId(2)], send, cancelHere: vi.fn(), log });
  for (let pid = 0; pid < 1100; pid++) await cancels.forward(pid, Buffer.alloc(4));
  expect([send.mock.calls.length, log.warn.mock.calls.length]).toEqual([1000, 1]);
  now.mockReturnValue(10);
  await cancels.forward(1, Buffer.alloc(4));
  expect(send).toHaveBeenCalledTimes(1001);
});
