import { plainLiteral } from '../../runtime/sql-text.ts';
import { GrammarFailure } from './grammar.ts';
import { withNotifyCalls } from '../notifications/notify.ts';
import { parse, scan } from './parser.ts';
import type { Token } from './parser.ts';
import { splitTokens, type LocatedPart } from './plpgsql.ts';
import { bodyIn } from './tree.ts';

/**
 * The parameters for rewriting a procedure so that each of its commits stops at a gate, where it waits for the proxy
 * (catalog/sql/transactions/gate.sql).
 */
export interface Gating {
  readonly mailbox: number;
  /** Maps a procedure's name, as written in a CALL, to the name of its copy with gates. Undefined if it has no copy. */
  readonly copyOf: (written: string) => string | undefined;
}

const MAX_LENGTH = 256 * 1024;

/** Whether source code may end a transaction. This cheap test has false positives. */
export const mayEndTransactions = (source: string): boolean => /commit|rollback|call/i.test(source);

/** A statement that needs a gate, or runs code that may need one. The offsets exclude its semicolon. */
type Step = { readonly start: number; readonly end: number } & (
  | { readonly type: 'end' }
  /** PERFORM pg_advisory_unlock(…). The proxy must acquire the lock cluster-wide before the procedure releases it. */
  | { readonly type: 'unlock' }
  | { readonly type: 'call'; readonly name: string; readonly nameEnd: number }
  /** A DO block. `body` is undefined unless the language is PL/pgSQL. */
  | { readonly type: 'do'; readonly body: ProcedureText | undefined }
);

/**
 * Finds the statements that may end a transaction in a PL/pgSQL body or in a client's CALL or DO, and rewrites them
 * with gates (docs/internals/unprepared.md).
 */
export class ProcedureText {
  readonly #text: string;
  #scanned: readonly Token[] | undefined;
  readonly #steps: Step[] = [];

  constructor(source: string) {
    this.#text = source.length > MAX_LENGTH ? source : withNotifyCalls(source, 'plpgsql');
    if (!mayEndTransactions(source)) return;
    const parts = splitTokens(this.#tokens);
    for (const [index, { type }] of parts.entries()) {
      const step = type === 'statement' ? this.#stepAt(parts, index) : undefined;
      if (step !== undefined) this.#steps.push(step);
    }
  }

  get #tokens(): readonly Token[] {
    if (this.#text.length > MAX_LENGTH)
      throw new GrammarFailure('the text is too long to parse without delaying other sessions');
    return (this.#scanned ??= scan(this.#text));
  }

  /** Whether the text, including its DO blocks, contains COMMIT or ROLLBACK. Called procedures are not considered. */
  get endsTransactions(): boolean {
    return this.#steps.some(
      (step) => step.type === 'end' || (step.type === 'do' && step.body?.endsTransactions === true),
    );
  }

  /** Whether gates can be added. A gate is a cursor, so a text with CLOSE ALL cannot have gates. */
  get canBeGated(): boolean {
    return this.#tokens.length > 0 && !/\bclose\s+all\b/i.test(this.#text);
  }

  /** The names of the procedures that the text calls, as written. */
  get calls(): string[] {
    return this.#steps.flatMap((step) =>
      step.type === 'call' ? [step.name] : step.type === 'do' ? (step.body?.calls ?? []) : [],
    );
  }

  /** Returns a client's CALL or DO, rewritten so that each commit inside it stops at a gate. */
  gatedStatement(gating: Gating): string | undefined {
    const step = this.#steps.at(0);
    return step === undefined ? undefined : this.#gated(step, gating);
  }

  /** Returns the PL/pgSQL body, rewritten so that each commit stops at a gate. Line numbers are preserved. */
  gatedBody(gating: Gating): string {
    // Options of the compiler, such as #variable_conflict use_column, must stay first.
    const first = splitTokens(this.#tokens).find(({ type }) => type !== 'option');
    const last = this.#tokens.findLast((token) => token.text !== ';');
    let at = first?.start ?? 0;
    let body = `${this.#text.slice(0, at)}BEGIN ${setGate(gating, false)}; `;
    for (const step of this.#steps) {
      body +=
        this.#text.slice(at, step.start) +
        (this.#gated(step, gating) ?? atomic(this.#text.slice(step.start, step.end)));
      at = step.end;
    }
    return `${body}${this.#text.slice(at, last?.end)}; END`;
  }

  #gated(step: Step, gating: Gating): string | undefined {
    switch (step.type) {
      case 'end':
        return `${this.#text.slice(step.start, step.end)}; ${setGate(gating, true)}`;
      case 'unlock':
        return `IF multimaster.claim_locks(${gating.mailbox}) THEN END IF; ${this.#text.slice(step.start, step.end)}`;
      case 'do':
        return step.body === undefined ? undefined : `DO ${plainLiteral(step.body.gatedBody(gating))}`;
      case 'call': {
        const copy = gating.copyOf(step.name);
        return copy === undefined ? undefined : `CALL ${copy}${this.#text.slice(step.nameEnd, step.end)}`;
      }
    }
  }

  /** Describes the statement `parts[index]` if it is COMMIT, ROLLBACK, CALL, DO or an advisory unlock. */
  #stepAt(parts: readonly LocatedPart[], index: number): Step | undefined {
    const { from: at, firstWord: word } = parts[index];
    const next = this.#word(at + 1);
    const place = this.#place(parts[index]);
    if (word === 'commit' || word === 'rollback') {
      if (next !== ';' && next !== 'and') return undefined;
      // Include any SET statements that follow, so that the next gate is set after them. Setting a gate runs a query,
      // and SET TRANSACTION must come before a transaction's first query.
      let last = index;
      while (parts.at(last + 1)?.firstWord === 'set') last++;
      return { type: 'end', start: place.start, end: this.#place(parts[last]).end };
    }
    if (word === 'perform' && this.#word(at + (next === 'pg_catalog' ? 3 : 1)).startsWith('pg_advisory_unlock'))
      return { type: 'unlock', ...place };
    if (word === 'do') return { type: 'do', ...place, body: bodyOf(this.#text.slice(place.start, place.end)) };
    if (word !== 'call') return undefined;
    let end = at + 2;
    while (['.', 'uescape'].includes(this.#word(end))) end += 2;
    if (this.#word(end) !== '(') return undefined;
    const name = this.#tokens.slice(at + 1, end).map((token) => this.#text.slice(token.start, token.end));
    return { type: 'call', ...place, name: name.join(''), nameEnd: this.#tokens[end].start };
  }

  #place({ start, to }: LocatedPart): { readonly start: number; readonly end: number } {
    return { start, end: this.#tokens.at(to)?.start ?? this.#text.length };
  }

  #word(at: number): string {
    return this.#tokens.at(at)?.text.toLowerCase() ?? '';
  }
}

/** Returns the statement that sets a gate. It uses IF because PERFORM would change FOUND and ROW_COUNT. */
const setGate = ({ mailbox }: Gating, isNew: boolean): string =>
  `IF multimaster.set_gate(${mailbox}, ${isNew}) THEN END IF`;

/** Wraps a statement in a block with an exception handler, inside which PostgreSQL refuses to end the transaction. */
const atomic = (statement: string): string => `BEGIN ${statement}; EXCEPTION WHEN SQLSTATE 'PGMM0' THEN RAISE; END`;

function bodyOf(statement: string): ProcedureText | undefined {
  const parsed = parse(statement)?.at(0);
  if (parsed?.name !== 'DoStmt') return undefined;
  const { body, language } = bodyIn(parsed.node);
  return body !== undefined && language === 'plpgsql' ? new ProcedureText(body) : undefined;
}
