/** The terms of docs/internals/sequences.md. Times are in milliseconds. */
import type { Members } from '../../../commit/core/types.ts';
import type { ToArbiter, TurnEnvelope } from '../../../ports/turn-messages.ts';
import type { NodeId } from '../../../runtime/ids.ts';

export type { FromArbiter, ToArbiter, TurnEnvelope, TurnRecord } from '../../../ports/turn-messages.ts';

/**
 * The state of a sequence as one ascending number: twice its last_value, negated for a negative increment, plus one if
 * is_called is set.
 */
export type Position = bigint;

/** The members among which turns move. Every admission and exclusion begins a view with another `id`. */
export interface View {
  readonly id: number;
  readonly members: Members;
}

/** The member that grants turns. */
export const arbiterOf = ({ members }: View): NodeId => Math.min(...members.keys()) as NodeId;

/** No committed transaction has a value beyond `position`. A reservation replaces all those of an earlier era. */
export interface Reservation {
  readonly era: number;
  readonly position: Position;
}

/** What the local server says about a sequence. */
export interface Description {
  /** Identifies the sequence on all nodes, until a schema statement changes its parameters or restarts it. */
  readonly key: string;
  readonly file: number;
  /** The distance between the positions of two consecutive values. */
  readonly unit: bigint;
  readonly first: Position;
  readonly last: Position;
  readonly cache: bigint;
  readonly isCycle: boolean;
  readonly position: Position;
  /** Whether an open transaction may have taken a value. */
  readonly isInUse: boolean;
  /** The position that the sequence was given with its key. */
  readonly defined: Position | undefined;
  readonly reservation: Reservation | undefined;
}

/** A sequence is `absent` if it does not exist or takes no turns, and `locked` during a schema change. */
export type Described = readonly [oid: number, description: Description | 'absent' | 'locked'];

export interface DescribeRequest {
  readonly oids: readonly number[];
  readonly names: readonly string[];
  readonly isAll: boolean;
}

/**
 * Moves the server's sequence atomically. If it is at `from`, or `from` is undefined, it goes to `to`. Otherwise it
 * advances by `ahead`, and at least to `floor`. A move without any of these only reads the position.
 */
export interface Move {
  readonly oid: number;
  readonly file: number;
  readonly from?: Position | undefined;
  readonly to?: Position | undefined;
  readonly floor?: Position | undefined;
  readonly ahead?: bigint | undefined;
}

/** `isInUse` is valid only if `before` is not the move's `from`. `outdated` means that the file has changed. */
export type Moved =
  { readonly before: Position; readonly after: Position; readonly isInUse: boolean } | 'locked' | 'outdated';

export const isForArbiter = (message: TurnEnvelope): message is TurnEnvelope<ToArbiter> =>
  !['reset', 'grant', 'recall'].includes(message.body.type);

export const TURN_TIMES = {
  /** A recall waits for a statement until it has run for this long. Its node then parks. */
  patience: 100,
  /** The interval at which a parked node asks for the turn. */
  visit: 100,
  /** The pause before another attempt at a locked sequence, a failed reservation or an unanswered reset. */
  retry: 20,
  /** After this time a statement no longer waits for a locked sequence, because its transaction may cause the lock. */
  lockWait: 1000,
  /** A commit fails if its values cannot be reserved for this long. */
  reserving: 5000,
  /** A request that is unanswered for this long may have been lost. */
  resend: 1000,
  /** The delay after another node's reservation until this node's server follows it. */
  follow: 500,
  /** A reservation within this time of the previous one is twice as large. */
  busy: 1000,
  /** After this time without a statement, a large reservation is reduced. */
  idle: 2000,
};

/** What a statement needs before it runs. */
export interface Need {
  readonly oids: readonly number[];
  /** Those of `oids` whose position it reads, each with whether it may also take a value. */
  readonly read: ReadonlyMap<number, boolean>;
  /** Whether it may take values from any sequence of the database, and read the position of any. */
  readonly takesAny: boolean;
  readonly readsAny: boolean;
  /** Whether a lane is not enough, because it may read or set a position, or take many values. */
  readonly isExact: boolean;
  /** Whether it may take so many values that a parked node must leave room for them. */
  readonly isBulk: boolean;
}

export const needsAll = ({ takesAny, readsAny }: Need): boolean => takesAny || readsAny;

/** A sequence that a committing transaction may have used, and the position at which it has found the server. */
export interface Use {
  readonly oid: number;
  readonly file: number;
  readonly position: Position;
  readonly wasSet: boolean;
}

export interface Commit {
  readonly uses: readonly Use[];
  /** The existing sequences that the transaction has altered or restarted. */
  readonly altered: readonly number[];
  /** Whether one of its statements may have read a position. */
  readonly hasRead: boolean;
  /** When the transaction began, and when its session last had no cached values. */
  readonly since: number;
  readonly cachedSince: number;
}
