import { setTimeout as sleep } from 'node:timers/promises';
import { MAX_SNAPSHOT_WAIT } from '../../features/comparison/verify/service.ts';
import type { Committed, SnapshotPosition } from '../../features/comparison/verify/snapshot.ts';
import { openReader, type NodeReader } from './node-reader.ts';
import type { Target } from './targets.ts';

/** An open REPEATABLE READ transaction on one node. */
export interface Snapshot extends NodeReader {
  readonly committed: SnapshotPosition;
}

/** The attempts that are made through proxies even without time to wait. The first attempts only measure the lead. */
const MIN_ATTEMPTS = 8;

/** Thrown if only optional nodes have failed to reach the log index of the others. */
export class FollowersBehind extends Error {
  override readonly name = 'FollowersBehind';
  readonly followers: readonly string[];

  constructor(followers: readonly string[]) {
    super(`${followers.join(', ')} did not reach the log entry of the members`);
    this.followers = followers;
  }
}

/** Opens a snapshot on every node, and retries for up to `waitMs` until all are at the same log index. */
export async function openSnapshots(targets: readonly Target[], database: string, waitMs: number): Promise<Snapshot[]> {
  const opening = targets.map((target) => openReader(target, database));
  const opened = await Promise.allSettled(opening);
  try {
    const snapshots = await align(await Promise.all(opening), targets, Date.now() + waitMs);
    const required = snapshots.filter((_, at) => targets[at].isOptional !== true);
    const behind = snapshots.filter((one) => required.length > 0 && !agree([...required, one]));
    if (agree(required) && behind.length > 0) throw new FollowersBehind(behind.map(({ name }) => name));
    if (haveExactText(snapshots)) await Promise.all(snapshots.map(({ ask }) => ask('compareExactly', null)));
    return snapshots;
  } catch (error) {
    await closeSnapshots(opened.flatMap((one) => (one.status === 'fulfilled' ? [one.value] : [])));
    throw error;
  }
}

/**
 * Asks each proxy for a snapshot at the same future log index. That index is `lead` entries ahead. The lead grows if a
 * node had already passed the index, and shrinks if the log did not get that far. A direct connection can only take its
 * snapshot at once, so it needs a pause in the writes.
 */
async function align(
  readers: readonly NodeReader[],
  targets: readonly Target[],
  deadline: number,
): Promise<Snapshot[]> {
  const canSchedule = targets.every(({ proxy }) => proxy !== undefined);
  const newest = (all: readonly Committed[]): number => Math.max(...all.map(({ highest }) => highest));
  for (let attempt = 1, lead = 0; ; attempt++) {
    const after = newest(await Promise.all(readers.map(({ ask }) => ask('committed', null)))) + lead;
    const timeout = canSchedule ? Math.min(250 * (attempt - 1), MAX_SNAPSHOT_WAIT) : 0;
    const positions = await Promise.all(readers.map(({ ask }) => ask('snapshot', { after, timeout })));
    const first = readers.map((reader, at) => ({ ...reader, committed: positions[at] }));
    const members = first.filter((_, at) => targets[at].isFollower !== true);
    const index = newest(members.map(({ committed }) => committed));
    const snapshots = canSchedule && agree(members) ? await awaitFollowers(first, index, deadline) : first;
    if (agree(snapshots) || (Date.now() >= deadline && (!canSchedule || attempt >= MIN_ATTEMPTS))) return snapshots;
    const missedBy = newest(positions) - after;
    lead = missedBy > 0 ? 2 * (lead + missedBy) : lead + Math.ceil(missedBy / 2);
    await sleep(100);
  }
}

/** Takes new snapshots on the nodes that have not reached `index`. The others keep theirs, and go on committing. */
function awaitFollowers(snapshots: readonly Snapshot[], index: number, deadline: number): Promise<Snapshot[]> {
  return Promise.all(
    snapshots.map(async (snapshot) => {
      let { committed } = snapshot;
      while (committed.highest < index && committed.problem === undefined && Date.now() < deadline) {
        const timeout = Math.max(0, Math.min(deadline - Date.now(), MAX_SNAPSHOT_WAIT));
        committed = await snapshot.ask('snapshot', { after: index, timeout });
      }
      return { ...snapshot, committed };
    }),
  );
}

export async function closeSnapshots(snapshots: readonly NodeReader[]): Promise<void> {
  await Promise.all(snapshots.map(({ close }) => close()));
}

/** Whether all nodes can compare the exact text of values (catalog/sql/replay/exact-text.sql). */
export const haveExactText = (snapshots: readonly Snapshot[]): boolean =>
  snapshots.every(({ committed }) => committed.hasExactText === true);

/** Whether all nodes have committed up to the same log index. */
export function agree(snapshots: readonly Snapshot[]): boolean {
  return new Set(snapshots.map(({ committed }) => describeCommitted(committed))).size <= 1;
}

export function describeCommitted({ contiguous, highest }: Committed): string {
  if (highest === 0) return 'nothing';
  return highest === contiguous
    ? `up to ${contiguous}`
    : `up to ${contiguous}, and some later entries up to ${highest}`;
}
