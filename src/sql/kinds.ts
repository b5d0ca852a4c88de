import type { JobStatement } from './jobs/jobs.ts';
import type { Creation } from './schema/creations.ts';
import type { LightChange } from './schema/light-changes.ts';
import type { ForeseenLocks } from './schema/lock-modes.ts';

/** One call of an advisory lock function. */
export interface LockCall {
  readonly effect: 'lock' | 'try' | 'unlock' | 'unlock all';
  readonly shared: boolean;
  /** Whether the lock is transaction-level rather than session-level. */
  readonly transaction: boolean;
  /** The arguments as SQL: one bigint or two integers. `$n` means the nth entry of `LockStatement.parameters`. */
  readonly key: readonly string[];
  /** The position of the call in the statement's text, in UTF-16 code units. */
  readonly start: number;
  readonly end: number;
  readonly name: string;
}

/** A SELECT whose advisory lock calls run at most once each, with keys that can be computed in advance. */
export interface LockStatement {
  readonly calls: readonly LockCall[];
  /** The client's parameters that the lock keys use: [3, 1] means $3 and $1. */
  readonly parameters: readonly number[];
  /** Whether every call takes a lock and is certain to be evaluated. */
  readonly onlyTakes: boolean;
}

/** The SQLSTATE of an internal notice by which a rewritten statement sets its command tag. Clients never receive it. */
export const TAG_NOTICE = '00M01';
/** The SQLSTATE of the internal notice of catalog/sql/temporary/scopes.sql. Clients never receive it. */
export const TEMPORARY_LOCKING_NOTICE = '00M02';
/** The SQLSTATE of the internal notice of catalog/sql/monitoring/activity.sql. Clients never receive it. */
export const ACTIVITY_NOTICE = '00M03';
/** The SQLSTATE of the internal notices of catalog/sql/locks/lock-reports.sql. Clients never receive them. */
export const ADVISORY_LOCK_NOTICE = '00M04';

/** The SQL that is sent in place of a client's statement, and the command tag that the client expects if it differs. */
export interface Rewrite {
  readonly sql: string;
  readonly tag?: string;
  /**
   * Used to translate an error position in the rewrite's dynamic SQL into a position in the client's statement. That
   * SQL ends with `length` characters that are copied from the client's statement, starting at offset `before`.
   */
  readonly own?: { readonly before: number; readonly length: number };
}

/**
 * How a SET statement affects serializability. It makes the current transaction or the session's later ones
 * SERIALIZABLE, or it imports a snapshot. 'reader' also makes the current transaction READ ONLY.
 */
export type Serializes = 'transaction' | 'reader' | 'session' | 'snapshot';

export interface FinishPrepared {
  readonly type: 'finish-prepared';
  readonly name: string;
  readonly tag: 'COMMIT PREPARED' | 'ROLLBACK PREPARED';
}

/** How the session must handle a statement. The variants are named after the handling, not after the SQL command. */
export type StatementKind = Handling & {
  /**
   * The table locks that the statement is expected to take, and that would block writers. Before it runs, the statement
   * waits for the transactions that use those tables on any node.
   */
  readonly tables?: ForeseenLocks | undefined;
  /** Set if the statement fills a new table or a materialized view from a query, which determines its scopes. */
  readonly fills?: true;
  readonly creation?: Creation;
  readonly lightChange?: LightChange;
};

type Handling =
  /**
   * A statement that changes nothing, and is forwarded directly. `runsQuery` marks COPY TO, which can still write
   * through a function or view.
   */
  | { readonly type: 'read'; readonly runsQuery?: true }
  /**
   * A statement that runs in a transaction and may change data. The probe at COMMIT shows whether it did.
   *
   * - `certain`: the statement is a write, such as INSERT, and so may be refused before it runs.
   * - `copyIn`: the client will send COPY data.
   * - `locksTable`: the statement locks a whole table, as TRUNCATE does.
   * - `instead`: the SQL to send in place of the statement.
   */
  | {
      readonly type: 'write';
      readonly certain: boolean;
      readonly copyIn: boolean;
      readonly locksTable?: true;
      readonly instead?: Rewrite;
      /** Set for a statement about a temporary object. */
      readonly temporary?: {
        /** True for ON COMMIT DROP and ON COMMIT DELETE ROWS. */
        readonly actsAtCommit: boolean;
        readonly isView?: boolean;
        /** The name of the new table, if writes to it lock no permanent row. */
        readonly table?: string;
      };
      /** Set for LISTEN and UNLISTEN, which the proxy defers until after the commit. */
      readonly listens?: true;
      /** The query reads default_transaction_read_only, and must see the client's value rather than the proxy's. */
      readonly asksReadOnly?: true;
      /** SQL that the session runs before the statement, in the same transaction. */
      readonly prelude?: string;
      /** Set for a read that is handled as a write only for the sake of its `prelude`. It needs no lease. */
      readonly onlyReads?: true;
      readonly serializes?: Serializes;
      /** A CALL or DO that may end transactions itself. */
      readonly mayCommit?: true;
    }
  /**
   * BEGIN, with two alternative texts to send to the server. `unchanged` has only the client's transaction modes.
   * `readWrite` adds READ WRITE, unless the client gave an access mode.
   */
  | {
      readonly type: 'begin';
      readonly readWrite: string;
      readonly unchanged: string;
      /** Whether the transaction is SERIALIZABLE and may write. Undefined if the default isolation level decides. */
      readonly serializable: boolean | undefined;
    }
  | { readonly type: 'commit'; readonly chain: boolean }
  | { readonly type: 'rollback'; readonly chain: boolean }
  | { readonly type: 'prepare-transaction'; readonly name: string }
  | FinishPrepared
  /** SAVEPOINT, RELEASE, ROLLBACK TO. */
  | { readonly type: 'savepoint'; readonly command: string }
  /** Takes or releases cluster-wide advisory locks whose keys can be computed in advance. */
  | { readonly type: 'lock'; readonly locks: LockStatement }
  /** A statement that may take advisory locks, which the proxy can find only after the statement has run. */
  | { readonly type: 'locking'; readonly mayCommit?: true; readonly instead?: Rewrite }
  /** A schema statement, which the other nodes replay as SQL text. */
  | { readonly type: 'ddl'; readonly instead?: Rewrite }
  /** Runs outside a transaction, separately on every node. The client waits for all nodes. */
  | { readonly type: 'job'; readonly job: JobStatement }
  /**
   * A statement that affects only this session or server. The proxy does not wrap it in a transaction of its own.
   *
   * `sets` marks SET and RESET. A rollback undoes them, so they must share the transaction of adjacent statements.
   *
   * - 'reads': multimaster.read_level, read_after or write_lease.
   * - 'checks': session_replication_role, which can disable foreign key checks.
   * - 'other': any other setting.
   */
  | {
      readonly type: 'local';
      readonly forgets: Forgets;
      readonly sets?: 'other' | 'reads' | 'checks';
      readonly holdsCursor?: true;
      /** Set for a PREPARE that may call a function while it converts a literal. */
      readonly mayWrite?: true;
      readonly serializes?: Serializes;
    }
  /**
   * Changes the client's default_transaction_read_only, which the proxy keeps apart from the server's value. If the
   * statement also changes other settings, as RESET ALL does, the server runs `sql` for those.
   */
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
      /** The SQLSTATE of the error; 0A000 by default. */
      readonly sqlstate?: string;
    };

/** The prepared statements that DEALLOCATE or DISCARD removes. */
export type Forgets =
  /** PREPARE removes nothing, and `adds` a statement. The name and the command are decoded as Latin-1. */
  | { readonly what: 'nothing'; readonly adds?: { readonly name: string; readonly command: string } }
  | { readonly what: 'statement'; readonly name: string }
  | { readonly what: 'statements' }
  /** DISCARD ALL, which also resets every setting. */
  | { readonly what: 'everything' };

export const changesPrepared = (forgets: Forgets): boolean => forgets.what !== 'nothing' || forgets.adds !== undefined;

export const READ: StatementKind = { type: 'read' };
/** A statement that may change data, such as a SELECT that calls a function. */
export const POSSIBLE_WRITE: StatementKind = { type: 'write', certain: false, copyIn: false };
/** A statement whose purpose is to change data, such as INSERT. */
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

export function unsupported(reason: string, hint: string): Extract<StatementKind, { type: 'unsupported' }> {
  return { type: 'unsupported', reason, hint };
}

/** A schema statement about the session's temporary objects. */
export const TEMPORARY_DDL: StatementKind = {
  type: 'write',
  certain: false,
  copyIn: false,
  temporary: { actsAtCommit: false },
};

export const SETTING: StatementKind = { type: 'local', forgets: { what: 'nothing' }, sets: 'other' };
export const CHECK_SETTING: StatementKind = { type: 'local', forgets: { what: 'nothing' }, sets: 'checks' };
export const READ_SETTING: StatementKind = { type: 'local', forgets: { what: 'nothing' }, sets: 'reads' };

/** Whether a statement is SET or RESET, which writes nothing and takes no snapshot. */
export const isSetting = (kind: StatementKind): boolean => kind.type === 'local' && kind.sets !== undefined;

/** Whether a statement may change multimaster.read_level, read_after or write_lease. */
export function changesReads(kind: StatementKind): boolean {
  if (kind.type === 'set-read-only') return kind.sql === 'RESET ALL';
  return kind.type === 'local' && (kind.sets === 'reads' || kind.forgets.what === 'everything');
}

/** Whether a statement takes table locks that block all writers. */
export function locksTables(kind: StatementKind): boolean {
  return kind.type === 'ddl' || (kind.type === 'write' && kind.locksTable === true);
}

/** Whether a call takes an advisory lock, or tries to. */
export const isTaking = ({ effect }: LockCall): boolean => effect === 'lock' || effect === 'try';

type Write = Extract<StatementKind, { type: 'write' }>;

/** Whether a statement may change rows, and needs no rewriting or other special handling. */
export const isPlainWrite = (kind: StatementKind): kind is Write =>
  kind.type === 'write' &&
  !locksTables(kind) &&
  kind.tables === undefined &&
  kind.instead === undefined &&
  kind.temporary === undefined &&
  kind.prelude === undefined &&
  kind.serializes === undefined &&
  kind.asksReadOnly === undefined;

export const onlyReads = (kind: StatementKind): boolean => kind.type === 'write' && kind.onlyReads === true;

export const rewriteOf = (kind: StatementKind): Rewrite | undefined => ('instead' in kind ? kind.instead : undefined);

export const serializesOf = (kind: StatementKind): Serializes | undefined =>
  'serializes' in kind ? kind.serializes : undefined;

export const isBeginOrCommit = ({ type }: StatementKind): boolean => type === 'begin' || type === 'commit';

export const isCommitOrPrepare = ({ type }: StatementKind): boolean =>
  type === 'commit' || type === 'prepare-transaction';

export const mayCommit = (kind: StatementKind): boolean => 'mayCommit' in kind;

export const isHarmlessLocal = (kind: StatementKind): boolean =>
  kind.type === 'read' ||
  (kind.type === 'local' &&
    !changesPrepared(kind.forgets) &&
    kind.mayWrite === undefined &&
    kind.serializes === undefined &&
    kind.tables === undefined);

/**
 * Whether a statement sets session_replication_role, which turns foreign key checks on or off. Before the change, the
 * session must tell the other nodes whether the rows written so far were checked.
 */
export const switchesChecks = (kind: StatementKind): boolean => kind.type === 'local' && kind.sets === 'checks';

/** Whether a statement can be sent to the server in one Query message with adjacent statements. */
export const isPlain = (kind: StatementKind): boolean =>
  isPlainWrite(kind) || (isHarmlessLocal(kind) && !switchesChecks(kind));

/** Whether a statement may call functions that the session must track, such as advisory lock functions. */
export function mayCall(kind: StatementKind): boolean {
  if (kind.type === 'local') return kind.sets === undefined && kind.forgets.what === 'nothing';
  return kind.type === 'write' || kind.type === 'read';
}

/** Whether a statement may read data, so that the session's read level applies. */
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
    // ANALYZE can be the first statement of a transaction block.
    case 'job':
      return kind.job.tag === 'ANALYZE';
    default:
      return false;
  }
}

/** Whether a statement in a pipeline must run in the same transaction as the pipeline's other statements. */
export function needsTransaction(kind: StatementKind): boolean {
  return (
    kind.type === 'read' ||
    kind.type === 'write' ||
    kind.type === 'lock' ||
    kind.type === 'locking' ||
    kind.type === 'ddl' ||
    kind.type === 'set-read-only' ||
    // Outside a transaction this SHOW would always report `on`, because the proxy makes backends read-only by default.
    (kind.type === 'show-read-only' && kind.name === 'transaction_read_only') ||
    (kind.type === 'local' && (kind.sets !== undefined || kind.holdsCursor === true || kind.mayWrite === true))
  );
}
