import type { Stall } from '../../cluster/catch-up/catch-up-stall.ts';
import type { Shortage } from '../../cluster/core/health/shortages.ts';
import type { SettingDifference } from '../../cluster/core/settings-agreement.ts';
import type { HandshakeFailure } from '../../cluster/links/handshake.ts';
import type { ReportedProblem } from '../../cluster/messages.ts';
import type { ArchiverState } from '../../postgres/archiver.ts';

/** A value, and the milliseconds since it was observed. Ages come from the monotonic clock. */
export interface Dated<Value> {
  readonly value: Value;
  readonly ageMs: number;
}

/** The age in milliseconds from which a measurement counts as unknown. Several measurements fit into this time. */
export const STALE_AFTER = 15_000;

export function fresh<Value>(dated: Dated<Value> | undefined, limit = STALE_AFTER): Value | undefined {
  return dated !== undefined && dated.ageMs < limit ? dated.value : undefined;
}

export interface Failure {
  /** An identity code (docs/how-to/reclone.md), a SQLSTATE, a system error code, or a code from `asFailure`. */
  readonly code: string;
  readonly message: string;
}

/** The size and free space, in bytes, of the file system that contains `path`. */
export interface DiskSpace {
  readonly path: string;
  readonly free: number;
  readonly size: number;
}

interface Usage {
  readonly used: number;
  readonly limit: number;
}

export interface PeerObservations {
  readonly id: number;
  /** The milliseconds since the peer's last heartbeat; absent if this proxy has received none. */
  readonly silentMs?: number | undefined;
  /** Why the last handshake at the peer's address failed. Whatever answered there has not authenticated. */
  readonly handshake?: Dated<HandshakeFailure> | undefined;
  /** Why this node refused the decision log of the peer, which had authenticated. */
  readonly regression?: Dated<string> | undefined;
  /** The milliseconds by which the peer's clock is ahead; absent if the clocks agree or the peer sends no time. */
  readonly clockSkewMs?: number | undefined;
  /** The IDs in the peer's `nodes` setting, according to its last heartbeat. */
  readonly nodes?: readonly number[] | undefined;
  /** The peer's findings about itself. The peer sends every change, so they are current while it is reachable. */
  readonly problems?: readonly ReportedProblem[] | undefined;
  /** The log index after which the peer has history. */
  readonly historyFrom?: number | undefined;
}

/** What a running proxy has observed. A field without an age describes the present state of the process. */
export interface Observations {
  readonly uptimeMs: number;
  readonly heartbeatTimeoutMs: number;
  readonly peers: readonly PeerObservations[];
  readonly dataDir?: Dated<DiskSpace | Failure> | undefined;
  /** The fuller of the file systems of PostgreSQL's data and WAL; absent if the proxy cannot see them. */
  readonly postgresDisk?: Dated<DiskSpace | undefined> | undefined;
  readonly postgresConnections?: Dated<Usage> | undefined;
  readonly archiver?: Dated<ArchiverState | undefined> | undefined;
  /** The error of a test login, which the proxy repeats while PostgreSQL refuses its password. */
  readonly login?: Dated<Failure | undefined> | undefined;
  readonly proxyConnections?: Usage | undefined;
  /** Why the proxy does not use its decision log or its PostgreSQL server. */
  readonly failure?: Failure | undefined;
  /** What the running server lacks in order to commit. */
  readonly shortages?: readonly Shortage[] | undefined;
  readonly settingDifferences?: readonly SettingDifference[] | undefined;
  /** The objects that store snapshots, or compare stored transaction IDs with one. */
  readonly storedXids?: readonly string[] | undefined;
  /** The databases that refuse writes because their replication slots are not ready. */
  readonly unreadyDatabases?: readonly { readonly database: string; readonly reason: string }[] | undefined;
  /** The error with which catch-up repeatedly fails to replay a log entry. */
  readonly replayFailure?: (Failure & { readonly index: number }) | undefined;
  /** Set while catch-up makes no progress. */
  readonly catchUpStall?: Stall | undefined;
  /** Set on a follower: the value of `follower.max_replay_delay`. */
  readonly maxReplayDelayMs?: number | undefined;
  /** Whether donors have discarded history that this node needs. */
  readonly isHistoryLost?: boolean | undefined;
  /** The log index after which this node has history. */
  readonly historyFrom?: number | undefined;
}
