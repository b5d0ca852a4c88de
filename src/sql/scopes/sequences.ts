// Finds the sequences that a statement may use. A value from a missed one commits only if no other node has taken it.
import type { FuncCall, Node } from '@pgsql/types';
import { stringOf, tagged } from '../text/tree.ts';
import type { Database, Manner } from './database.ts';
import type { Uses } from './schema.ts';
import type { SearchPath } from './search-path.ts';
import type { Table } from './tables.ts';
import { cast, termOf, type Term, type TermSource } from './terms.ts';
import type { Values } from './values.ts';
import { readName } from '../../runtime/sql-text.ts';

export interface NamedSequence {
  readonly oid: number;
  /** The schema and the name, unquoted and joined by a period. */
  readonly name: string;
  /** True if the session user lacks the privilege, so that other nodes wait only briefly for the statement. */
  readonly isWeak?: boolean;
  /** Set if the position may be read. It is `redirected` if that is all, and sql/sequences/last-value.ts applies. */
  readonly isRead?: true | 'redirected' | undefined;
  /** True if the statement is not known to take a value or to set the position. */
  readonly isOnlyRead?: boolean;
}

interface UsedSequence extends NamedSequence {
  /** True if the value may be taken at COMMIT. */
  readonly isDeferred: boolean;
}

export interface StatementSequences {
  readonly sequences: readonly UsedSequence[];
  /** Whether it may take values from any sequence, and may do so at COMMIT. */
  readonly takesAny: boolean;
  readonly defersAny: boolean;
  /** Whether it may read the position of any sequence. */
  readonly readsAny: boolean;
  /** Whether one of its texts has a word for a position, which then may be read where the analysis cannot follow. */
  readonly namesPosition: boolean;
  /** Whether it may read or set a position. */
  readonly isExact: boolean;
}

const READS_ANY = /\b(?:pg_sequences|pg_sequence_last_value|pg_get_sequence_data|(?:cluster|dumped)_position)\b/i;
const READS_COMPUTED = /\b(?:last_value|is_called)\b(?!\s*\()/i;
/** An unknown table, such as a temporary one, can have any default. RESTART locks sequences that it does not name. */
const USES_DEFAULTS = /\b(?:insert|merge|copy|default)\b/i;
const RESTARTS = /\brestart\s+identity\b/i;
const NAME = /"(?:[^"]|"")+"|[\w$\u0080-\uffff]+/g;
const TAKES_VALUES = /\b(?:insert|merge|copy|nextval)\b/i;
/** The characters that one statement may search for names. */
const MAX_SEARCHED = 64 * 1024;
/** The number of constants, and of parameters, that may pass a name to dynamic SQL. */
const MAX_ARGUMENTS = 8;
const FEW = 32;

const readsAnyPosition = (text: string): boolean =>
  READS_ANY.test(text) || (READS_COMPUTED.test(text) && /\bexecute\b/i.test(text));

export const namesPosition = (text: string): boolean => READS_ANY.test(text) || READS_COMPUTED.test(text);

const namesIn = (text: string): string[] => (text.match(NAME) ?? []).map(readName);

/** Returns the expression that names a sequence or, in pg_get_serial_sequence(), its table. */
function nameIn(argument: Node | undefined): Node | undefined {
  const { name, node } = tagged(argument);
  if (name === 'TypeCast') return nameIn(node.arg);
  const isSerial = name === 'FuncCall' && stringOf(node.funcname?.at(-1)) === 'pg_get_serial_sequence';
  return isSerial ? nameIn(node.args?.at(0)) : argument;
}

/** The sequences of a statement's plan. */
export class SequenceUses {
  /** Counts the places at which the analysis could not follow the statement. */
  unknowns = 0;
  readsAny = false;
  namesPosition = false;
  takesAny = false;
  defersAny = false;
  setsPosition = false;
  usesDefaults = false;
  readonly #read = new Map<number, true | 'redirected'>();
  /** The OIDs, each with whether its use is deferred. */
  #found = new Map<number, boolean>();
  /** The names that each execution supplies. */
  readonly #terms: [Term, Manner][] = [];
  readonly #guessed = new Set<object>();
  #searched = 0;
  readonly #database: Database;

  constructor(database: Database) {
    this.#database = database;
  }

  get isEmpty(): boolean {
    return this.#found.size + this.#read.size + this.#terms.length + this.#searched === 0;
  }

  /** Records that the analysis cannot follow a part of the statement. */
  addUnknown({ isDeferred }: Manner): void {
    this.takesAny = true;
    this.defersAny ||= isDeferred === true;
  }

  addRead(oid: number, isRedirected: boolean): void {
    this.#read.set(oid, isRedirected && this.#read.get(oid) !== true ? 'redirected' : true);
  }

  /** Records what the words of a statement or of a routine's body show. */
  addText(text: string): void {
    this.readsAny ||= readsAnyPosition(text);
    this.namesPosition ||= namesPosition(text);
    this.takesAny ||= RESTARTS.test(text);
    this.usesDefaults ||= USES_DEFAULTS.test(text);
  }

  add(sequences: Uses['sequences'], manner: Manner): void {
    for (const sequence of sequences ?? []) {
      if (typeof sequence === 'string') this.#addCertain(sequence, manner);
      else this.#found.set(sequence, manner.isDeferred === true || this.#found.get(sequence) === true);
    }
  }

  /** Adds the sequence in the first argument of a call. */
  addArgument({ args }: FuncCall, source: TermSource, manner: Manner): void {
    const name = nameIn(args?.at(0));
    const { name: type, node } = tagged(name);
    const term = cast(termOf(name, source), 'text');
    if (type === 'A_Const' && !source.isShape) this.#addCertain(node.sval?.sval ?? '', manner);
    else if (term.type !== 'unknown') this.#terms.push([term, manner]);
    else {
      this.unknowns += 1;
      this.addUnknown(manner);
    }
  }

  /** Runs the analysis of a routine's body. If it cannot follow all of it, the names in the body count too. */
  inBody(text: string, manner: Manner, analyze: () => void): void {
    const { unknowns } = this;
    analyze();
    this.addText(text);
    if (readsAnyPosition(text)) this.#addFew();
    if (this.unknowns > unknowns) this.guess(text, manner);
  }

  /** Adds the sequences of all objects that a text names. Blocks are handed over only for these; see SINCE_0_11. */
  guess(text: string, manner: Manner): void {
    if ((this.#searched += text.length) > MAX_SEARCHED) return;
    this.namesPosition ||= namesPosition(text);
    const takesValues = TAKES_VALUES.test(text);
    for (const name of new Set(namesIn(text))) {
      if (takesValues) for (const table of this.#resolve('', name, manner)) this.#guessTable(table, manner);
      for (const { oid } of this.#database.routines.named(name) ?? []) this.#guessRoutine(oid, manner);
    }
  }

  /** Adds the sequences of all objects in a stored expression or query. */
  guessUses({ sequences, functions, relations }: Uses, manner: Manner): void {
    this.add(sequences, manner);
    for (const oid of functions) this.#guessRoutine(oid, manner);
    for (const oid of relations) this.#guessTable(this.#database.tables.get(oid), manner);
  }

  /** Returns the sequences of one execution. */
  with(values: Values | undefined, path: SearchPath | undefined): StatementSequences {
    const all = new SequenceUses(this.#database);
    all.#found = new Map(this.#found);
    for (const [term, manner] of this.#terms) {
      const names = values?.texts(term) ?? [];
      if (names.length === 0) all.addUnknown(manner);
      for (const name of names) all.#addCertain(name, manner);
    }
    for (let number = 1; number <= MAX_ARGUMENTS && this.#searched > 0; number++)
      for (const type of ['literal', 'parameter'] as const)
        for (const text of values?.texts({ type, number, kind: 'text' }) ?? []) {
          all.#addNamed(text, { path });
          all.guess(text, { path });
        }
    const sequences = [...new Set([...all.#found.keys(), ...this.#read.keys()])].flatMap((oid): UsedSequence[] => {
      const relation = this.#database.tables.get(oid)?.relation;
      if (relation?.isSequence !== true) return [];
      const [name, isOnlyRead] = [`${relation.schema}.${relation.name}`, !all.#found.has(oid)];
      const isRead = isOnlyRead ? this.#read.get(oid) : this.#read.has(oid) || undefined;
      return [{ oid, name, isDeferred: all.#found.get(oid) === true, isRead, isOnlyRead }];
    });
    return {
      sequences,
      takesAny: this.takesAny || all.takesAny,
      defersAny: this.defersAny || all.defersAny,
      readsAny: this.readsAny,
      namesPosition: this.namesPosition || all.namesPosition,
      isExact: this.setsPosition || this.#read.size > 0,
    };
  }

  /** Lists all sequences as read if there are few, because a proxy before SINCE_0_11 hands over only named ones. */
  #addFew(): void {
    const all = [...this.#database.tables.relations].filter(({ isSequence }) => isSequence);
    if (all.length <= FEW) for (const { oid } of all) this.addRead(oid, false);
  }

  /** Adds the sequence that a text names. An OID, or a name that is too new, can mean any sequence. */
  #addCertain(text: string, manner: Manner): void {
    const [name = '', schema = ''] = namesIn(text).reverse();
    if (this.#database.tables.named(schema, name).length === 0) this.addUnknown(manner);
    this.#addNamed(text, manner);
  }

  #addNamed(text: string, manner: Manner): void {
    const [name = '', schema = '', ...rest] = namesIn(text).reverse();
    if (rest.length < 2) for (const table of this.#resolve(schema, name, manner)) this.#guessTable(table, manner);
  }

  #resolve(schema: string, name: string, { path }: Manner): Table[] {
    const named = this.#database.tables.named(schema, name);
    return named.length > 1 ? this.#database.resolver.tables(named, path) : named;
  }

  #guessTable(table: Table | undefined, manner: Manner): void {
    if (table?.relation.isSequence === true) this.add([table.relation.oid], manner);
    if (table === undefined || this.#guessed.has(table)) return;
    this.#guessed.add(table);
    const { relation, columns, triggers } = table;
    const base = relation.kind === 'view' ? relation.readUses : relation.ruleUses;
    for (const uses of [base, ...Array.from(columns.values(), ({ defaultUses }) => defaultUses)])
      if (uses !== undefined) this.guessUses(uses, manner);
    for (const trigger of triggers) this.#guessRoutine(trigger.function, manner);
  }

  #guessRoutine(oid: number, manner: Manner): void {
    const routine = this.#database.routines.get(oid);
    if (routine === undefined || this.#guessed.has(routine)) return;
    this.#guessed.add(routine);
    this.guess(routine.body, manner);
    if (routine.uses !== undefined) this.guessUses(routine.uses, manner);
  }
}
