import type { ListenerOptions } from '../../session/frontend/listener.ts';
import type { Commits } from '../../ports/commits.ts';
import type { DdlAnnouncer } from '../../ports/schema.ts';
import type { SafetyNames } from '../../sql/names.ts';
import type { Epoch } from '../../runtime/ids.ts';

/** What the core serves its workers from: the ports that sessions have in its own process, and a few more. */
export interface CorePorts extends Pick<ListenerOptions, 'databases' | 'doorkeeper' | 'closed' | 'locks' | 'registry'> {
  readonly commits: Commits &
    Required<Pick<Commits, 'twoPhase' | 'canHold' | 'holdNotifications' | 'releaseNotifications'>> &
    Naming;
  readonly ddl: Required<Pick<DdlAnnouncer, 'fronts' | 'jobs' | 'mailbox' | 'sequences' | 'sharedObjects'>>;
  /** Undefined while the database is not connected. */
  readonly knownSafety: (database: string) => SafetyNames | undefined;
}

/** What a worker needs to admit and name transactions itself. */
interface Naming {
  /** Whether `refusal` is undefined. */
  readonly isWritable: boolean;
  readonly epoch: Epoch;
  /** A reading of the node's hybrid clock. */
  readClock(): number;
  /** Answers the first of so many sequence numbers that nobody else uses. */
  reserveNames(count: number): number;
}
