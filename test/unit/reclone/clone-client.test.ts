import { afterEach, beforeEach, expect, it, vi } from 'vitest';
import type { CopyRequest } from '../../../src/cluster/messages.ts';
import { CloneClient } from '../../../src/features/reclone/clone-client.ts';
import { CloneServer } from '../../../src/features/reclone/clone-server.ts';
import { nodeId } from '../../../src/runtime/ids.ts';

const DONOR = nodeId(1);
const REQUEST: CopyRequest = { method: 'logical', major: 18, architecture: 'x64', databases: [], all: true };

beforeEach(() => void vi.useFakeTimers());
afterEach(() => void vi.useRealTimers());

it('keeps the donor from abandoning a copy while one piece takes minutes to load', async () => {
  const stop = vi.fn();
  const take = (limit: number) => Promise.resolve({ bytes: Buffer.alloc(limit), end: false, total: 0 });
  const server = new CloneServer(() => Promise.resolve({ take, stop }));
  const client: CloneClient = new CloneClient((to, message) => {
    if (message.t !== 'clone') return false;
    void server
      .read(nodeId(2), { ...message, copy: REQUEST })
      .then(({ bytes, end, total }) => client.onAnswer(to, { id: message.id, clone: bytes, end, total }));
    return true;
  });
  const { length } = (await client.read(DONOR, 0, REQUEST)).bytes;
  const loaded = client.keepAlive(DONOR, length, REQUEST, new Promise((resolve) => setTimeout(resolve, 600_000)));
  await vi.advanceTimersByTimeAsync(600_000);
  await loaded;
  expect(stop).not.toHaveBeenCalled();
  expect((await client.read(DONOR, length, REQUEST)).bytes).toHaveLength(length);
  await expect(client.keepAlive(DONOR, 2 * length, REQUEST, Promise.reject(new Error('full')))).rejects.toThrow('full');
});
