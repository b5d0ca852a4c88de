import { REPLICATION_ROLE } from './replication-role.ts';
import type { ChecksEffect } from './replication-role.ts';
import type { Forgets, StatementKind } from '../../sql/kinds.ts';
import { isCommitOrPrepare, isPlain, POSSIBLE_WRITE, unsupported } from '../../sql/kinds.ts';
import type { WordHashes } from '../../sql/side-effects.ts';
import type { StatementSource } from '../../sql/scopes/analyzer.ts';

/** A text as the client sent it, and the client_encoding at that time. */
export interface ClientText {
  readonly bytes: Buffer;
  readonly encoding: string;
}

/** The properties of a statement that determine what it needs from the write lease. */
export interface Demand {
  readonly kind: StatementKind;
  /** True if the statement's text shows that it may lock rows or tables. */
  readonly locks: boolean;
  /**
   * The text and parameters from which scopes are computed. Without them, the statement is assumed to lock anything.
   */
  readonly source?: StatementSource | undefined;
  /** The statement's text, if it is a read. A function that it calls may later be redefined to write. */
  readonly readText?: Buffer | undefined;
  /**
   * The value of `UnsafeSince.edition` when `kind` was last checked. That number grows whenever another function,
   * relation or operator becomes able to cause writes, which can turn a read into a write.
   */
  edition?: number;
  /**
   * The hashes of the words in the text, for side-effect analysis. Set for a query that the lexer understands, empty
   * for BEGIN and COMMIT, and undefined for all other statements.
   */
  readonly words?: WordHashes | undefined;
}

/** Adds the parameters of a Bind message to a statement's properties, so that its scopes can be computed. */
export function boundDemand({ kind, locks, source, readText, edition, words }: Demand, bind: Buffer): Demand {
  return {
    kind,
    locks,
    readText,
    edition,
    words,
    source: source && { text: source.text, parameterTypes: source.parameterTypes, bind },
  };
}

/** The proxy's record of a statement that the client has prepared with a Parse message. */
export interface Prepared extends Demand {
  readonly name: string;
  /** Changes from read to write if the statement turns out to write. */
  kind: StatementKind;
  /** True if the statement may lock rows or tables. */
  locks: boolean;
  /** The statement's text. Kept only for schema statements, temporary objects, jobs, calls and commits. */
  readonly text: ClientText | undefined;
  /** True if the statement uses a function or view whose result the proxy supplies; see features/questions.ts. */
  readonly asksProxy: boolean;
  /** True if the text mentions pg_prepared_xacts. */
  readonly asksPrepared?: boolean;
  /** True if the statement may change a read setting, such as multimaster.read_level. */
  readonly setsReads: boolean;
  readonly checks?: ChecksEffect | undefined;
  /** The parameter type list of the Parse message. Kept only for advisory lock statements, CALL and DO. */
  readonly parameterTypes?: Buffer | undefined;
  /** True if the statement may be retried when it is alone in an implicit transaction; see query/repeatable.ts. */
  readonly repeatable: boolean;
}

const MAX_COMMANDS = 1000;

/** PostgreSQL compares only the first 63 bytes of the name of a statement or portal. */
const keyOf = (name: string): string => (name.length > 63 ? name.slice(0, 63) : name);

/**
 * PostgreSQL converts a name to the database's encoding before it truncates and compares it, so different bytes can
 * mean the same non-ASCII name. The proxy cannot do the same: a new client_encoding is reported only after the Sync.
 */
export const mayHaveAlias = (name: string): boolean => /[\x80-\xff]/.test(name);

export const UNKNOWN: Prepared = {
  name: '',
  kind: POSSIBLE_WRITE,
  text: undefined,
  locks: true,
  asksProxy: false,
  setsReads: false,
  repeatable: false,
};

/** The result for a name that may be an alias of a statement that the proxy must intercept. Execution is refused. */
const POSSIBLE_ALIAS: Prepared = {
  ...UNKNOWN,
  kind: unsupported(
    'the proxy could not identify a prepared statement or portal by its non-ASCII name',
    'Use ASCII names for prepared statements and portals.',
  ),
};

/** The non-ASCII names of the statements or portals that the proxy must intercept. */
class InterceptedNames {
  readonly #keys = new Set<string>();

  add(name: string, { kind }: Prepared): void {
    // Two names are enough to make every name ambiguous.
    if (!isPlain(kind) && mayHaveAlias(name) && this.#keys.size < 2) this.#keys.add(keyOf(name));
  }

  /** Returns `prepared`, unless the bytes of its name could denote one of the others in another encoding. */
  resolve(name: string, prepared: Prepared): Prepared {
    if (this.#keys.size === 0 || !mayHaveAlias(name)) return prepared;
    return this.#keys.size === 1 && this.#keys.has(keyOf(name)) && !isPlain(prepared.kind) ? prepared : POSSIBLE_ALIAS;
  }

  clear(): void {
    if (this.#keys.size > 0) this.#keys.clear();
  }
}

/**
 * A backend's prepared statements and portals, by name.
 *
 * A Parse applies at once to the messages that follow it, but stays pending until the server acknowledges it. The
 * server may never do so: it refuses a name that is in use, and skips messages after an error. If a failed Parse stayed
 * on record, the proxy could believe that a name means a SELECT while on the server it means COMMIT.
 */
export class Statements {
  readonly #confirmed = new Map<string, Prepared>();
  readonly #pending = new Map<string, Prepared>();
  /** The PREPARE command of each statement that the client has prepared in SQL. */
  readonly #commands = new Map<string, string>();
  readonly #portals = new Map<string, Prepared>();
  /** True if a Bind has ever passed the name session_replication_role to set_config(). */
  hasBoundReplicationRole = false;
  /** The Bind message of each portal whose statement may write, take locks or call a procedure. */
  readonly #binds = new Map<string, Buffer>();

  /** Each unacknowledged Parse that reuses the name of a statement that the proxy must intercept, such as COMMIT. */
  readonly #shadowing = new Set<Prepared>();
  /** True once a statement that the proxy must intercept has had a non-ASCII name. */
  #hasAliases = false;
  /** This omits COMMIT and PREPARE TRANSACTION, which the server knows as ROLLBACK (query/parse-message.ts). */
  readonly #interceptedStatements = new InterceptedNames();
  readonly #interceptedPortals = new InterceptedNames();

  /**
   * True if an unacknowledged Parse reuses the name of a statement that the proxy must intercept, such as COMMIT. The
   * name could then mean either statement, because the old statement remains if the Parse fails.
   */
  get isAmbiguous(): boolean {
    return this.#shadowing.size > 0;
  }

  addPending(prepared: Prepared): void {
    if (!isPlain(this.find(prepared.name).kind)) this.#shadowing.add(prepared);
    if (!isPlain(prepared.kind) && mayHaveAlias(prepared.name)) this.#hasAliases = true;
    if (!isCommitOrPrepare(prepared.kind)) this.#interceptedStatements.add(prepared.name, prepared);
    this.#pending.set(keyOf(prepared.name), prepared);
  }

  confirm(prepared: Prepared): void {
    this.#confirmed.set(keyOf(prepared.name), prepared);
    this.withdraw(prepared);
  }

  /** Removes a pending statement whose Parse was answered, was skipped, or was never sent. */
  withdraw(prepared: Prepared): void {
    if (this.isAmbiguous) this.#shadowing.delete(prepared);
    if (this.#pending.get(keyOf(prepared.name)) === prepared) this.#pending.delete(keyOf(prepared.name));
  }

  remove(name: string): void {
    this.#confirmed.delete(keyOf(name));
    this.#commands.delete(keyOf(name));
  }

  /** Returns the PREPARE command or the text of a statement. A function may have replaced the statement unnoticed. */
  definitionOf(name: string): string | undefined {
    const { source, readText } = this.find(name);
    return this.#commands.get(keyOf(name)) ?? (source?.text ?? readText)?.toString('latin1');
  }

  /**
   * Looks up a prepared statement. A name that no Parse has defined may come from the SQL command PREPARE, so the
   * result is then normally `UNKNOWN`: a query that may write.
   */
  find(name: string): Prepared {
    const key = keyOf(name);
    const prepared = this.#pending.get(key) ?? this.#confirmed.get(key) ?? this.#unknown(name);
    return this.#interceptedStatements.resolve(name, prepared);
  }

  #unknown(name: string): Prepared {
    return this.#hasAliases && mayHaveAlias(name) ? POSSIBLE_ALIAS : UNKNOWN;
  }

  /** Records a portal. The Bind message is kept only if the statement may write, take locks or call a procedure. */
  bind(portal: string, prepared: Prepared, bytes: Buffer, start: number, end: number): void {
    if (portal !== '') this.#interceptedPortals.add(portal, prepared);
    const switches = prepared.checks === 'by parameter' && REPLICATION_ROLE.finds(bytes, start, end);
    this.hasBoundReplicationRole ||= switches;
    this.#portals.set(keyOf(portal), switches ? { ...prepared, checks: 'switches' } : prepared);
    if (prepared.parameterTypes !== undefined) this.#binds.set(keyOf(portal), Buffer.from(bytes.subarray(start, end)));
    else if (prepared.source !== undefined) this.#binds.set(keyOf(portal), bytes.subarray(start, end));
  }

  /** Returns the Bind message of a portal, or an empty buffer if the message was not kept. */
  bindMessageOf(portal: string): Buffer {
    return this.#binds.get(keyOf(portal)) ?? Buffer.alloc(0);
  }

  demandOf(portal: string): Demand {
    const prepared = this.portal(portal);
    return prepared.source === undefined ? prepared : boundDemand(prepared, this.bindMessageOf(portal));
  }

  portal(name: string): Prepared {
    return this.#interceptedPortals.resolve(name, this.#portals.get(keyOf(name)) ?? UNKNOWN);
  }

  /** Portals end with their transaction. */
  endTransaction(): void {
    this.#interceptedPortals.clear();
    if (this.#portals.size > 0) this.#portals.clear();
    if (this.#binds.size > 0) this.#binds.clear();
  }

  apply(forgets: Forgets): void {
    if (forgets.what === 'statement') this.remove(forgets.name);
    else if (forgets.what !== 'nothing') {
      this.#commands.clear();
      // DEALLOCATE ALL and DISCARD ALL do not drop the unnamed statement.
      for (const name of this.#confirmed.keys()) if (name !== '') this.#confirmed.delete(name);
    } else if (forgets.adds !== undefined) {
      // A function can drop statements unnoticed, so the server's memory does not limit their number here.
      if (this.#commands.size >= MAX_COMMANDS) this.#commands.clear();
      this.#commands.set(keyOf(forgets.adds.name), forgets.adds.command);
    }
  }
}
