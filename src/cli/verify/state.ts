import { setTimeout as sleep } from 'node:timers/promises';
import { byNode, type NodeReader } from './node-reader.ts';
import type { Difference } from './report.ts';
import { agree, describeCommitted, type Snapshot } from './snapshot.ts';

/** The milliseconds that a transaction may stay prepared, or a slot may lag, even if `--wait` has passed. */
const MIN_WAIT = 2000;

/**
 * Reports the transactions that stay prepared and the slots that keep lagging for `waitMs`. Those that appear meanwhile
 * are ignored, because a busy cluster always has some.
 */
export async function checkPending(
  { name, ask }: NodeReader,
  maxSlotLag: number,
  waitMs: number,
): Promise<Difference[]> {
  const deadline = Date.now() + Math.max(waitMs, MIN_WAIT);
  let pending = await ask('pending', maxSlotLag);
  while (pending.length > 0 && Date.now() < deadline) {
    await sleep(100);
    const before = new Set(pending.map(({ object }) => object));
    pending = (await ask('pending', maxSlotLag)).filter(({ object }) => before.has(object));
  }
  return pending.map(({ state, ...rest }) => ({ ...rest, nodes: { [name]: state } }));
}

/** Returns a difference if some nodes have committed less than others. */
export function compareCommitted(snapshots: readonly Snapshot[]): Difference | undefined {
  if (agree(snapshots)) return undefined;
  const nodes = byNode(snapshots, ({ committed }) => describeCommitted(committed));
  return { kind: 'commit index', object: 'how far each node has committed', nodes };
}
