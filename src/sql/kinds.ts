import type { JobStatement } from './jobs.ts';
import type { ForeseenLocks } from './lock-modes.ts';

/** One call of PostgreSQL's functions for advisory locks. */
export interface LockCall {
  readonly effect: 'lock' | 'try' | 'unlock' | 'unlock all';
  readonly shared: boolean;
  /** Until the end of the transaction. */
  readonly transaction: boolean;
  /** The arguments as SQL: one of type bigint or two of type integer; parameters are numbered as in `parameters`. */
  readonly key: readonly string[];
  /** Where the call stands in the statement's text, in UTF-16 units. */
  readonly start: number;
  readonly end: number;
  readonly name: string;
}

/** A SELECT that locks or unlocks, once. */
export interface LockStatement {
  readonly calls: readonly LockCall[];
  /** Which of the client's parameters the keys are made of, from 1. */
  readonly parameters: readonly number[];
  /** Nothing but calls that lock, each of which PostgreSQL carries out. */
  readonly onlyTakes: boolean;
}

/** SQLSTATE of a notice by which what runs in the place of a statement says another tag. The client does not get it. */
export const TAG_NOTICE = '00M01';

/** What the server is given in the place of a statement, and the tag that the client expects, if it is another. */
export interface Instead {
  readonly sql: string;
  readonly tag?: string;
  /** A text of the client's that stands at the end of what that runs, in characters: errors are about this. */
  readonly own?: { readonly before: number; readonly length: number };
}

/** What a SET makes SERIALIZABLE: the open transaction, or the session's later ones. */
export type Serializes = 'transaction' | 'session';

export interface FinishPrepared {
  readonly type: 'finish-prepared';
  readonly name: string;
  readonly tag: 'COMMIT PREPARED' | 'ROLLBACK PREPARED';
}

/**
 * What a statement is to the session. The names say what the session does, not what the grammar calls it.
 */
export type StatementKind = Handling & {
  /** Set if the statement has to wait for the users of tables on all nodes. */
  readonly tables?: ForeseenLocks;
};

type Handling =
  /** Certainly changes nothing: goes straight to the local server. */
  /** `runsQuery`: it is a read only if the names in its text are harmless. */
  | { readonly type: 'read'; readonly runsQuery?: true }
  /**
   * Runs in a transaction and may change data; the server is asked at the end. `certain`: an INSERT and the like, which
   * may be refused before it runs. `copyIn`: the client will send data. `locksTable`: under a lock of the whole table,
   * as TRUNCATE. `instead`: what the server is given in its place, and the tag that the client expects.
   */
  | {
      readonly type: 'write';
      readonly certain: boolean;
      readonly copyIn: boolean;
      readonly locksTable?: true;
      readonly instead?: Instead;
      /** It makes something temporary. `actsAtCommit`: a table that is dropped or emptied then. */
      readonly temporary?: { readonly actsAtCommit: boolean; readonly isView?: boolean };
      /** LISTEN or UNLISTEN; see listening.ts. */
      readonly listens?: true;
      /** It asks for default_transaction_read_only, of which the server has another value than the client. */
      readonly asksReadOnly?: true;
      /** What the session runs before it, in the same transaction. */
      readonly prelude?: string;
      readonly serializes?: Serializes;
      /** A CALL or DO that may end transactions itself. */
      readonly mayCommit?: true;
    }
  /** `readWrite`: the client's own BEGIN, made READ WRITE unless it says otherwise. `unchanged`: without that. */
  | {
      readonly type: 'begin';
      readonly readWrite: string;
      readonly unchanged: string;
      /** Whether it is SERIALIZABLE and may write; undefined where it says nothing of the level. */
      readonly serializable: boolean | undefined;
    }
  | { readonly type: 'commit'; readonly chain: boolean }
  | { readonly type: 'rollback'; readonly chain: boolean }
  | { readonly type: 'prepare-transaction'; readonly name: string }
  | FinishPrepared
  /** SAVEPOINT, RELEASE, ROLLBACK TO. */
  | { readonly type: 'savepoint'; readonly command: string }
  /** Takes advisory locks of the whole cluster, or lets go of them. */
  | { readonly type: 'lock'; readonly locks: LockStatement }
  /**
   * May take such locks of its own accord, which shows when it has run. `byOid`: their keys may be made of the object
   * ids of tables. `releases`: a CALL that may also release them, which only a procedure that commits may do.
   */
  | {
      readonly type: 'locking';
      readonly byOid: boolean;
      readonly releases?: true;
      readonly mayCommit?: true;
      readonly instead?: Instead;
    }
  /** Replayed on the other nodes as a statement. */
  | { readonly type: 'ddl'; readonly instead?: Instead }
  /** Takes no transaction: every node runs it for itself, and the client waits for all. */
  | { readonly type: 'job'; readonly job: JobStatement }
  /**
   * Concerns this session or this server only: runs straight, never wrapped. `sets`: it is a SET or RESET, which is
   * undone when the transaction it stands in is rolled back, so it must stand in the right one; 'reads': of
   * multimaster.read_level or multimaster.read_after; 'checks': of session_replication_role, without which foreign keys
   * are not checked.
   */
  | {
      readonly type: 'local';
      /** PostgreSQL commits after it, even in a pipeline. */
      readonly commits?: true;
      readonly forgets: Forgets;
      readonly sets?: 'other' | 'reads' | 'checks';
      readonly holdsCursor?: true;
      readonly serializes?: Serializes;
    }
  /** Changes default_transaction_read_only, which the session keeps itself; `sql` is what is left for the server. */
  | {
      readonly type: 'set-read-only';
      readonly value: boolean | 'reset';
      readonly tag: string;
      readonly sql: string | undefined;
      readonly serializes?: Serializes;
    }
  | { readonly type: 'show-read-only'; readonly name: string }
  | {
      readonly type: 'unsupported';
      readonly reason: string;
      readonly hint: string;
      /** 0A000 unless it says otherwise. */
      readonly sqlstate?: string;
    };

/** Which prepared statements are gone after DEALLOCATE and DISCARD. */
export type Forgets =
  | { readonly what: 'nothing' }
  | { readonly what: 'statement'; readonly name: string }
  | { readonly what: 'statements' }
  /** DISCARD ALL: also every setting goes back to its first value. */
  | { readonly what: 'everything' };

export const READ: StatementKind = { type: 'read' };
/** May change data. */
export const MAYBE: StatementKind = { type: 'write', certain: false, copyIn: false };
/** Changes data if it runs. */
export const WRITE: StatementKind = { type: 'write', certain: true, copyIn: false };
export const TRUNCATE = {
  type: 'write',
  certain: true,
  copyIn: false,
  locksTable: true,
} as const satisfies StatementKind;
export const COPY_IN: StatementKind = { type: 'write', certain: true, copyIn: true };
export const DDL: StatementKind = { type: 'ddl' };
export const asJob = (job: JobStatement): StatementKind => ({ type: 'job', job });
export const LOCAL: StatementKind = { type: 'local', forgets: { what: 'nothing' } };
export const LOCAL_COMMIT: StatementKind = { type: 'local', forgets: { what: 'nothing' }, commits: true };

export function unsupported(reason: string, hint: string): Extract<StatementKind, { type: 'unsupported' }> {
  return { type: 'unsupported', reason, hint };
}

/** A schema statement about what only the session has. */
export const OF_SESSION: StatementKind = {
  type: 'write',
  certain: false,
  copyIn: false,
  temporary: { actsAtCommit: false },
};

export const SETTING: StatementKind = { type: 'local', forgets: { what: 'nothing' }, sets: 'other' };
export const CHECK_SETTING: StatementKind = { type: 'local', forgets: { what: 'nothing' }, sets: 'checks' };
export const READ_SETTING: StatementKind = { type: 'local', forgets: { what: 'nothing' }, sets: 'reads' };

/** SET and RESET: they write nothing, and PostgreSQL takes no snapshot for them. */
export const isSetting = (kind: StatementKind): boolean => kind.type === 'local' && kind.sets !== undefined;

/** Whether a statement may change how new the session's reads must be. */
export function changesReads(kind: StatementKind): boolean {
  if (kind.type === 'set-read-only') return kind.sql === 'RESET ALL';
  return kind.type === 'local' && (kind.sets === 'reads' || kind.forgets.what === 'everything');
}

/** Whether a statement locks whole tables against all who write to them. */
export function locksTables(kind: StatementKind): boolean {
  return kind.type === 'ddl' || (kind.type === 'write' && kind.locksTable === true);
}

type Write = Extract<StatementKind, { type: 'write' }>;

/** It may change rows, and the server is given the client's own text. */
export const isPlainWrite = (kind: StatementKind): kind is Write =>
  kind.type === 'write' &&
  !locksTables(kind) &&
  kind.tables === undefined &&
  kind.instead === undefined &&
  kind.temporary === undefined &&
  kind.prelude === undefined &&
  kind.serializes === undefined &&
  kind.asksReadOnly === undefined;

export const insteadOf = (kind: StatementKind): Instead | undefined => ('instead' in kind ? kind.instead : undefined);

export const serializesOf = (kind: StatementKind): Serializes | undefined =>
  'serializes' in kind ? kind.serializes : undefined;

export const isBeginOrCommit = ({ type }: StatementKind): boolean => type === 'begin' || type === 'commit';

export const mayCommit = (kind: StatementKind): boolean => 'mayCommit' in kind;

export const isHarmlessLocal = (kind: StatementKind): boolean =>
  kind.type === 'read' ||
  (kind.type === 'local' &&
    kind.forgets.what === 'nothing' &&
    kind.serializes === undefined &&
    kind.tables === undefined);

/** Before it the other nodes must be told of the rows so far. */
export const switchesChecks = (kind: StatementKind): boolean => kind.type === 'local' && kind.sets === 'checks';

/** It can go to the server together with its neighbours in a Query. */
export const isPlain = (kind: StatementKind): boolean =>
  isPlainWrite(kind) || (isHarmlessLocal(kind) && !switchesChecks(kind));

/** Whether a statement may call functions that the session has to know of. */
export function mayCall(kind: StatementKind): boolean {
  if (kind.type === 'local') return kind.sets === undefined && kind.forgets.what === 'nothing';
  return kind.type === 'write' || kind.type === 'read';
}

/** Whether a statement shows data, so that it matters how new that is. */
export function takesSnapshot(kind: StatementKind): boolean {
  switch (kind.type) {
    case 'read':
    case 'write':
    case 'lock':
    case 'locking':
    case 'ddl':
      return true;
    case 'local':
      return kind.sets === undefined && kind.forgets.what === 'nothing';
    default:
      return false;
  }
}

/** Whether a statement of a pipeline must run in the transaction that the others of it run in. */
export function needsTransaction(kind: StatementKind): boolean {
  return (
    kind.type === 'read' ||
    kind.type === 'write' ||
    kind.type === 'lock' ||
    kind.type === 'locking' ||
    kind.type === 'ddl' ||
    kind.type === 'set-read-only' ||
    // Outside a transaction it would tell that those of reads are read-only.
    (kind.type === 'show-read-only' && kind.name === 'transaction_read_only') ||
    (kind.type === 'local' && (kind.sets !== undefined || kind.holdsCursor === true))
  );
}
