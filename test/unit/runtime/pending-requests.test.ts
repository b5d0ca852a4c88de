import { expect, it } from 'vitest';
import { nodeId } from '../../../src/runtime/ids.ts';
import { NoLink, PendingRequests } from '../../../src/runtime/pending-requests.ts';

const [two, three] = [2, 3].map(nodeId);
const HOUR = 3_600_000;

it('accepts an answer only from the node that was asked, and fails only the requests of a broken link', async () => {
  const requests = new PendingRequests<string>();
  const ids: number[] = [];
  const [first, second] = [two, three].map((node) => requests.ask(node, HOUR, (id) => ids.push(id) > 0));
  requests.onAnswer(three, ids[0], 'wrong');
  requests.onLinkDown(three);
  requests.onAnswer(two, ids[0], 'right');
  await expect(second).rejects.toBeInstanceOf(NoLink);
  expect(await first).toBe('right');
});

it.each([
  ['there is no link to node 2', HOUR, false],
  ['node 2 did not answer in time', 1, true],
])('rejects with "%s"', async (message, timeout, isSent) => {
  await expect(new PendingRequests().ask(two, timeout, () => isSent)).rejects.toThrow(message);
});
