/** The finding about a catch-up that makes no progress, although no replay fails. */
import type { StallCause } from '../../cluster/catch-up/catch-up-stall.ts';
import type { Holder } from '../../commit/core/participant.ts';
import type { ClusterStatus } from '../status.ts';
import { readLog } from './facts.ts';
import { finding, type Finding } from './finding.ts';

/** The milliseconds after `follower.max_replay_delay` within which the readers in a replay's way have ended. */
const CANCEL_TIME = 10_000;

/** Whether the replay on a follower waits for a lock, and has not yet done so for longer than it should. */
export function isDelayedByReader({ observed: { catchUpStall: stall, maxReplayDelayMs } }: ClusterStatus): boolean {
  if (stall === undefined || maxReplayDelayMs === undefined) return false;
  return stall.cause.type === 'lock' && stall.ageMs < maxReplayDelayMs + CANCEL_TIME;
}

export function diagnoseStall(status: ClusterStatus): Finding[] {
  const { node, observed } = status;
  const stall = observed.catchUpStall;
  if (stall === undefined || isDelayedByReader(status)) return [];
  return [
    finding(
      'catch-up-stalled',
      [node],
      `Node ${node} makes no progress in catching up`,
      `Log entry ${stall.index} has waited for ${Math.round(stall.ageMs / 1000)} s. ${describeCause(stall.cause)} ` +
        'Never end a prepared transaction whose name begins with "pgmm:" directly on PostgreSQL.',
      [readLog(node)],
    ),
  ];
}

function describeCause(cause: StallCause): string {
  switch (cause.type) {
    case 'donor':
      return (
        `No other node has sent its changes${cause.problem === undefined ? '' : ` (${cause.problem})`}. Start the ` +
        'nodes that are down, and read the status of the others. A node may also be reading a large amount of WAL.'
      );
    case 'lock': {
      const table = cause.table === undefined ? '' : ` on table ${cause.table}`;
      return `Its replay waits for a lock${table}, held by ${describeHolder(cause.holder)}`;
    }
    case 'replay':
      return "Its replay has not finished. Check the server's load and disk, and the proxy's rows in pg_stat_activity.";
    case 'unknown':
      return 'No cause was found. Check pg_stat_activity for a waiting job or commit. Restarting the proxy is safe.';
  }
}

function describeHolder(holder: Holder): string {
  if (holder.type === 'transaction')
    return `the cluster's transaction ${holder.gid}. If that persists after a restart of the proxy, reclone this node.`;
  // As in pg_blocking_pids(), zero represents a prepared transaction.
  return holder.pid === 0
    ? 'a transaction that was prepared directly on PostgreSQL. Find it in pg_prepared_xacts there, and have its ' +
        'owner roll it back: its commit would bypass the proxy.'
    : `process ${holder.pid}, which the proxy could not end. Find it in pg_stat_activity, and end its transaction.`;
}
