import { afterEach, beforeEach, expect, it, vi } from 'vitest';
import { Handovers } from '../../../src/features/sequences/blocks/handovers.ts';
import { LaggingBlocks } from '../../../src/features/sequences/blocks/lagging-blocks.ts';
import { SequenceOrder } from '../../../src/features/sequences/blocks/sequence-order.ts';
import { TokenBucket } from '../../../src/runtime/token-bucket.ts';

beforeEach(() => void vi.useFakeTimers());
afterEach(() => vi.useRealTimers());

const SEQUENCE = { oid: 1, name: 'public.s' };
const pause = (ms: number) => new Promise((resolve) => setTimeout(resolve, ms));

/** One node on which a handover and a commit each take `commitMs`. No statement exceeds the sequence's rate. */
function node(commitMs: number, isStrict = false) {
  const state = { isFront: false, handovers: 0, unordered: 0 };
  vi.spyOn(TokenBucket.prototype, 'take').mockReturnValue(true);
  vi.spyOn(LaggingBlocks.prototype, 'checkOnce').mockResolvedValue();
  vi.spyOn(Handovers.prototype, 'obtain').mockImplementation(async (_terms, mayAsk) => {
    if (!mayAsk()) return false;
    await pause(commitMs);
    state.handovers += 1;
    return (state.isFront = true);
  });
  vi.spyOn(Handovers.prototype, 'give').mockImplementation(async () => {
    await pause(commitMs);
    return true;
  });
  const order = new SequenceOrder({
    writer: { keepOpen: () => undefined, run: () => Promise.resolve({ rows: [SEQUENCE] }) },
    send: () => true,
    isAvailable: () => true,
    isStrict: () => isStrict,
    countDisorder: () => (state.unordered += 1),
  } as never);
  const otherNodeAsks = () => order.onMessage(2 as never, { t: 'want-block', id: 1, database: 'app', sequence: 's' });
  /** Runs an INSERT, after which another node asks for the block. */
  async function insert() {
    const turn = order.beginTurn('app', [SEQUENCE]);
    await turn.granted;
    turn.end();
    if (state.isFront) void otherNodeAsks();
    state.isFront = false;
    await pause(1);
  }
  async function clients(count: number, inserts: number, pauseMs: number) {
    const all = Array.from({ length: count }, async () => {
      for (let done = 0; done < inserts; done++) await insert().then(() => pause(pauseMs));
    });
    await Promise.all([...all, vi.runAllTimersAsync()]);
    return { ...state };
  }
  return { clients };
}

it.each([50, 300, 900])('gives up the order when clients queue for handovers of %i ms', async (commitMs) => {
  const { handovers, unordered } = await node(commitMs).clients(3, 30, commitMs);
  expect(handovers).toBeLessThan(15);
  expect(unordered).toBeGreaterThan(45);
});

it.each([50, 300, 900])('keeps the order for one client that does not pause, with handovers of %i ms', async (ms) => {
  expect(await node(ms).clients(1, 30, 0)).toMatchObject({ handovers: 30, unordered: 0 });
});

it('keeps the order for occasional bursts of many statements', async () => {
  expect(await node(100).clients(20, 10, 2000)).toMatchObject({ unordered: 0 });
});

it('keeps a strict order when clients queue', async () => {
  expect(await node(300, true).clients(3, 30, 300)).toMatchObject({ handovers: 30, unordered: 0 });
});

it('restores the order after the clients have left', async () => {
  const { clients } = node(300);
  const { unordered } = await clients(3, 10, 300);
  expect(unordered).toBeGreaterThan(0);
  await vi.advanceTimersByTimeAsync(2000);
  expect(await clients(1, 10, 0)).toMatchObject({ unordered });
});
