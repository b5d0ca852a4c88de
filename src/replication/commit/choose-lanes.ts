import type { Logger } from '../../runtime/log.ts';
import type { DatabaseReplica } from '../database-replica.ts';

export interface LaneOptions {
  /** The setting `commit.order`. */
  readonly order: 'strict' | 'relaxed';
  readonly committers: number;
  readonly log: Logger;
}

/** Returns the number of lanes (parallel committers) to use. All databases must use the same number. */
export async function chooseLanes(databases: readonly DatabaseReplica[], options: LaneOptions): Promise<number> {
  const { order, committers, log } = options;
  const ready = await Promise.all(databases.map((one) => one.committers.lanesAreReady()));
  if (order === 'strict') return 1;
  const hasRoom = await databases[0].committers.hasRoomForLanes(databases.length);
  if (ready.every(Boolean) && hasRoom) return committers;
  if (!hasRoom)
    log.warn(
      { committers },
      'PostgreSQL allows too few replication origins for the committers (see "pgmm check"): this node commits in ' +
        'the order "strict" until it reconnects',
    );
  else
    log.warn(
      { committers },
      'transactions in progress began with fewer committers: this node commits in the order "strict" until it ' +
        'reconnects to PostgreSQL',
    );
  return 1;
}
