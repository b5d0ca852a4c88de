import type { LogIndex } from '../../runtime/ids.ts';
import type { LanePositions } from '../../commit/core/commit-progress.ts';
import { OriginCommitConnection, type CommitHelpers } from './commit-connection.ts';
import {
  commitOrigin,
  hasRoomForLanes,
  persistCommitted,
  prepareLanes,
  readCommitPositions,
} from './commit-origins.ts';
import type { ControlClient } from '../../postgres/control-client.ts';
import type { UnpreparedTransactions } from './unprepared-transactions.ts';
import { holdOrigin } from './origins.ts';
import type { DatabaseConnections } from '../databases/database-connections.ts';

interface Options {
  readonly oid: string;
  /** The number of parallel committers if the commit order is "relaxed". */
  readonly committers: number;
  readonly connections: Pick<DatabaseConnections, 'control' | 'connect'>;
  readonly unprepared: UnpreparedTransactions;
  readonly helpers: CommitHelpers;
  readonly originLost: (error: Error) => void;
}

/** The committers of one database, and the replication origins in which they record their progress. */
export class DatabaseCommitters {
  readonly #options: Options;
  readonly #control: ControlClient;
  #committers: readonly OriginCommitConnection[] = [];

  constructor(options: Options) {
    this.#options = options;
    this.#control = options.connections.control;
  }

  /**
   * Creates a replication origin for each parallel committer (lane), and returns whether these origins are usable. They
   * are unusable as long as a transaction from before their creation is running or prepared. In that case the check is
   * repeated at the next start.
   */
  lanesAreReady(): Promise<boolean> {
    return prepareLanes(this.#control, this.#options.oid, this.#options.committers);
  }

  hasRoomForLanes(databases: number): Promise<boolean> {
    return hasRoomForLanes(this.#control, this.#options.committers, databases);
  }

  /** Opens a connection for each of the `lanes` parallel committers. Must be called once, before any commit. */
  async open(lanes: number): Promise<void> {
    const { oid, connections, unprepared, helpers, originLost } = this.#options;
    const committers: OriginCommitConnection[] = [];
    for (let lane = 0; lane < lanes; lane++) {
      const connection = await connections.connect('committer');
      const origin = commitOrigin(oid, lane, lanes);
      await holdOrigin(connection, this.#control, origin);
      committers.push(new OriginCommitConnection({ connection, origin, helpers, originLost, unprepared }));
    }
    this.#committers = committers;
  }

  lane(lane: number): OriginCommitConnection {
    return this.#committers[lane];
  }

  /**
   * Returns the log index that each committer has recorded in its replication origin. A different set of origins is
   * used if the number of parallel committers changes, so the map has one entry for each such number. Databases that
   * have left the cluster are included.
   */
  positions(): Promise<ReadonlyMap<number, LanePositions>> {
    return readCommitPositions(this.#control);
  }

  /** Records in PostgreSQL that all log entries up to `index` are committed, in all databases. */
  persistCommitted(index: LogIndex): Promise<void> {
    return persistCommitted(this.#control, this.#options.oid, index);
  }
}
