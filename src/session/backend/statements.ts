import { namesCheckSetting } from './check-setting.ts';
import type { Checks } from './check-setting.ts';
import type { Forgets, StatementKind } from '../../sql/kinds.ts';
import { MAYBE } from '../../sql/kinds.ts';
import type { Words } from '../../sql/reach.ts';
import type { StatementSource } from '../../sql/scopes/analyzer.ts';

/** A text as the client sent it, and the client_encoding at that time. */
export interface ClientText {
  readonly bytes: Buffer;
  readonly encoding: string;
}

/** What the write lease has to know of a statement. */
export interface Demand {
  readonly kind: StatementKind;
  /** Its text may lock rows or tables. */
  readonly locks: boolean;
  /** Without it, the statement may lock anything. */
  readonly source?: StatementSource | undefined;
}

/** The demand of a prepared statement with the parameters of a Bind message. */
export function boundDemand({ kind, locks, source }: Demand, bind: Buffer): Demand {
  return { kind, locks, source: source && { text: source.text, parameterTypes: source.parameterTypes, bind } };
}

/** A statement that the client prepared, as far as the session must know it. */
export interface Prepared extends Demand {
  readonly name: string;
  /** Becomes a write when what looked like a read turns out to write. */
  kind: StatementKind;
  /** The edition of the unsafe names by which `kind` was last judged; see sql/unsafe-since.ts. */
  edition?: number;
  /** May lock rows or tables. */
  locks: boolean;
  /** Only where the text itself is needed later: schema statements, temporary objects, jobs and calls. */
  readonly text: ClientText | undefined;
  /** The text of a read, whose functions may be replaced; see advisory-locks/unchecked-calls.ts. */
  readonly readText?: Buffer | undefined;
  /** Of a query that the lexer understands; none of BEGIN and COMMIT. */
  readonly words?: Words | undefined;
  /** See sql/sequence-targets.ts. */
  readonly targets?: readonly string[];
  /** It calls a function that the proxy has to answer; see questions.ts. */
  readonly asks: boolean;
  /** Its text names pg_prepared_xacts. */
  readonly asksPrepared?: boolean;
  /** It may change how new the session's reads must be. */
  readonly setsReads: boolean;
  readonly checks?: Checks | undefined;
  /** Of a statement that locks or calls: the types of its parameters, as in its Parse. */
  readonly parameterTypes?: Buffer | undefined;
  /** As the whole of an implicit transaction it may be run again; see repeatable.ts. */
  readonly repeatable: boolean;
}

export const UNKNOWN: Prepared = {
  name: '',
  kind: MAYBE,
  text: undefined,
  locks: true,
  asks: false,
  setsReads: false,
  repeatable: false,
};

/**
 * Prepared statements and portals by name ("Extended Query"). A Parse counts at once for the messages that follow it,
 * but for good only when the server acknowledges it: PostgreSQL refuses a Parse under a name that is taken, and skips
 * messages after an error, and a name must never stand for a COMMIT that is remembered as a SELECT.
 */
export class Statements {
  readonly #confirmed = new Map<string, Prepared>();
  readonly #pending = new Map<string, Prepared>();
  readonly #portals = new Map<string, Prepared>();
  /** The Bind messages of portals that write, lock or call. */
  readonly #binds = new Map<string, Buffer>();

  announce(prepared: Prepared): void {
    this.#pending.set(prepared.name, prepared);
  }

  confirm(prepared: Prepared): void {
    this.#confirmed.set(prepared.name, prepared);
    if (this.#pending.get(prepared.name) === prepared) this.#pending.delete(prepared.name);
  }

  /** The server did not take it. */
  withdraw(prepared: Prepared): void {
    if (this.#pending.get(prepared.name) === prepared) this.#pending.delete(prepared.name);
  }

  remove(name: string): void {
    this.#confirmed.delete(name);
  }

  /** A statement made by SQL's PREPARE is unknown here: it can only be a query, and may write. */
  find(name: string): Prepared {
    return this.#pending.get(name) ?? this.#confirmed.get(name) ?? UNKNOWN;
  }

  /** Of the message only that of a portal that writes, locks or calls is kept. */
  bind(portal: string, prepared: Prepared, bytes: Buffer, start: number, end: number): void {
    const switches = prepared.checks === 'by parameter' && namesCheckSetting(bytes, start, end);
    this.#portals.set(portal, switches ? { ...prepared, checks: 'switches' } : prepared);
    if (prepared.parameterTypes !== undefined) this.#binds.set(portal, Buffer.from(bytes.subarray(start, end)));
    else if (prepared.source !== undefined) this.#binds.set(portal, bytes.subarray(start, end));
  }

  /** The Bind message of such a portal. */
  boundBy(portal: string): Buffer {
    return this.#binds.get(portal) ?? Buffer.alloc(0);
  }

  demandOf(portal: string): Demand {
    const prepared = this.portal(portal);
    return prepared.source === undefined ? prepared : boundDemand(prepared, this.boundBy(portal));
  }

  portal(name: string): Prepared {
    return this.#portals.get(name) ?? UNKNOWN;
  }

  /** Portals end with their transaction. */
  endTransaction(): void {
    if (this.#portals.size > 0) this.#portals.clear();
    if (this.#binds.size > 0) this.#binds.clear();
  }

  forget(forgets: Forgets): void {
    if (forgets.what === 'statement') this.#confirmed.delete(forgets.name);
    else if (forgets.what !== 'nothing') this.#confirmed.clear();
  }
}
