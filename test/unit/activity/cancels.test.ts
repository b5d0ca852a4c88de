import { setImmediate as nextTurn } from 'node:timers/promises';
import { expect, it, vi } from 'vitest';
import { Cancels } from '../../../src/features/activity/cancels.ts';
import { nodeId } from '../../../src/runtime/ids.ts';

it('forwards a burst of cancel requests, warns once of the rest, and resumes later', async () => {
  const now = vi.spyOn(performance, 'now').mockReturnValue(0);
  const [send, log] = [vi.fn(() => false), { debug: vi.fn(), warn: vi.fn() }];
  const cancels = new Cancels({ peers: () => [nodeId(2)], isAwaited: () => true, send, cancelHere: vi.fn(), log });
  for (let pid = 0; pid < 1100; pid++) await cancels.forward(pid, Buffer.alloc(4));
  expect([send.mock.calls.length, log.warn.mock.calls.length]).toEqual([1000, 1]);
  now.mockReturnValue(10);
  await cancels.forward(1, Buffer.alloc(4));
  expect(send).toHaveBeenCalledTimes(1001);
});

it('asks a follower too, but waits only for the members', async () => {
  const [member, follower] = [nodeId(2), nodeId(3)];
  const ids = new Map<number, number>();
  const cancels = new Cancels({
    peers: () => [member, follower],
    isAwaited: (node) => node === member,
    send: (to, { id }) => Boolean(ids.set(to, id)),
    cancelHere: vi.fn(),
    log: { warn: vi.fn() },
  });
  const ended = vi.fn();
  void cancels.forward(1, Buffer.alloc(4)).then(ended);
  await nextTurn();
  expect([[...ids.keys()], ended.mock.calls]).toEqual([[member, follower], []]);
  await cancels.onMessage(member, { t: 'cancel-answer', id: ids.get(member)!, isFound: false });
  await nextTurn();
  expect(ended.mock.calls).toEqual([[false]]);
  await cancels.onMessage(follower, { t: 'cancel-answer', id: ids.get(follower)!, isFound: false });
});
