import type { ListenerOptions } from '../../session/frontend/listener.ts';
import type { Commits } from '../../ports/commits.ts';
import type { DdlAnnouncer } from '../../ports/schema.ts';
import type { SafetyNames } from '../../sql/names.ts';
import type { Epoch } from '../../runtime/ids.ts';

/**
 * The interfaces that the core uses to answer calls from workers. They extend the interfaces that sessions call
 * directly in a proxy without workers.
 */
export interface CorePorts extends Pick<
  ListenerOptions,
  'databases' | 'accessCheck' | 'closed' | 'routingStatus' | 'locks' | 'registry' | 'otherSessions' | 'logins'
> {
  readonly commits: Commits &
    Required<
      Pick<
        Commits,
        | 'twoPhase'
        | 'lagError'
        | 'canCommitUnprepared'
        | 'beforePrepare'
        | 'endHeadStarts'
        | 'holdNotifications'
        | 'releaseNotifications'
      >
    > &
    GidSource & { setHasClients(hasClients: boolean): void };
  readonly ddl: Required<Pick<DdlAnnouncer, 'sequenceMover' | 'jobs' | 'mailbox' | 'sequences' | 'sharedObjects'>>;
  /**
   * Returns the catalog data for classifying statements, or undefined while the core is not connected to the database.
   */
  readonly knownSafety: (database: string) => SafetyNames | undefined;
}

/** The state that a worker needs to accept writes and create gids by itself. */
interface GidSource {
  /** Whether this node accepts writes, except to databases whose slots are not ready. */
  readonly isWritable: boolean;
  readonly hasUnreadyDatabase: boolean;
  readonly epoch: Epoch;
  /** A reading of the node's hybrid clock. */
  readClock(): number;
  /** Reserves `count` sequence numbers for a worker's gids, and returns the first number. */
  reserveGids(count: number): number;
  /** Resumes the database's decoder, as the allocation of a gid does. */
  expectWrite(database: string): void;
}
