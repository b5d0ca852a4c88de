// Finds the sequences from which a statement may take values. A missed or wrong one affects only the order of values.
import type { FuncCall, Node } from '@pgsql/types';
import { readsAnyPosition } from '../sequences/handover-limits.ts';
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
}

export interface UsedSequence extends NamedSequence {
  /** True if the value may be taken at COMMIT. */
  readonly isDeferred: boolean;
}

const NAME = /"(?:[^"]|"")+"|[\w$\u0080-\uffff]+/g;
const TAKES_VALUES = /\b(?:insert|merge|copy|nextval)\b/i;
/** The characters that one statement may search for names. */
const MAX_SEARCHED = 64 * 1024;
/** The number of constants, and of parameters, that may pass a name to dynamic SQL. */
const MAX_ARGUMENTS = 8;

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
  /** True if a routine or DO block reads the positions of sequences that it chooses as it runs. */
  #readsAnyPosition = false;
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
    return this.#found.size + this.#terms.length + this.#searched === 0 && !this.#readsAnyPosition;
  }

  /** The sequences whose positions the statement may read, although it does not name them. */
  get unnamed(): UsedSequence[] {
    if (!this.#readsAnyPosition) return [];
    return [...this.#database.tables.relations]
      .filter(({ isSequence }) => isSequence)
      .map(({ oid, schema, name }) => ({ oid, name: `${schema}.${name}`, isDeferred: false }));
  }

  add(sequences: Uses['sequences'], manner: Manner): void {
    for (const sequence of sequences ?? []) {
      if (typeof sequence === 'string') this.#addNamed(sequence, manner);
      else this.#found.set(sequence, manner.isDeferred === true || this.#found.get(sequence) === true);
    }
  }

  /** Adds the sequence in the first argument of a call. */
  addArgument({ args }: FuncCall, source: TermSource, manner: Manner): void {
    const name = nameIn(args?.at(0));
    const { name: type, node } = tagged(name);
    const term = cast(termOf(name, source), 'text');
    if (type === 'A_Const' && !source.isShape) this.#addNamed(node.sval?.sval ?? '', manner);
    else if (term.type === 'unknown') this.unknowns += 1;
    else this.#terms.push([term, manner]);
  }

  /** Runs the analysis of a routine's body. If it cannot follow all of it, the names in the body count too. */
  inBody(text: string, manner: Manner, analyze: () => void): void {
    const { unknowns } = this;
    analyze();
    this.#readsAnyPosition ||= readsAnyPosition(text);
    if (this.unknowns > unknowns) this.guess(text, manner);
  }

  /** Adds the sequences of all objects that a text names, because it has dynamic SQL or cannot be analyzed. */
  guess(text: string, manner: Manner): void {
    if ((this.#searched += text.length) > MAX_SEARCHED) return;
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
  with(values: Values | undefined, path: SearchPath | undefined): UsedSequence[] {
    const all = new SequenceUses(this.#database);
    all.#found = new Map(this.#found);
    for (const [term, manner] of this.#terms) for (const name of values?.texts(term) ?? []) all.#addNamed(name, manner);
    for (let number = 1; number <= MAX_ARGUMENTS && this.#searched > 0; number++)
      for (const type of ['literal', 'parameter'] as const)
        for (const text of values?.texts({ type, number, kind: 'text' }) ?? []) {
          all.#addNamed(text, { path });
          all.guess(text, { path });
        }
    return [...all.#found].flatMap(([oid, isDeferred]) => {
      const relation = this.#database.tables.get(oid)?.relation;
      return relation?.isSequence === true ? { oid, name: `${relation.schema}.${relation.name}`, isDeferred } : [];
    });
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
