import { lruCache } from '../../runtime/lru.ts';
import { TABLE_USE, WHOLE_DATABASE } from '../core/scopes.ts';
import type { Scope } from '../core/scopes.ts';
import { GrammarFailure } from '../text/grammar.ts';
import type { Charset } from '../text/grammar.ts';
import type { Call } from '../text/calls.ts';
import { parseBytes, type RawStatement } from '../text/parser.ts';
import { charsetOf } from '../text/reading.ts';
import type { LexicalSettings } from '../text/reading.ts';
import { MAX_REPEATED_WORDS, repeatedWords } from '../repeated-words.ts';
import { catchesLockTimeout, UNREPEATABLE } from '../unrepeatable.ts';
import type { Database } from './database.ts';
import { existingRowsOf, type ExistingRows } from './existing-rows.ts';
import { lookupOf, type Lookup } from './lookup.ts';
import type { Plan, StatementScope, TableNames } from './plan.ts';
import { Privileges } from './privileges.ts';
import { Routines } from './routines.ts';
import type { LockSchemaChanges, Uses, ValueKind } from './schema.ts';
import { NameResolver, type PathSource, type SearchPath } from './search-path.ts';
import { MAX_SCANNED, shapeOf, type Shape } from './shape.ts';
import { planOf } from './statements.ts';
import { Tables, type Table } from './tables.ts';
import { parametersOf, Values } from './values.ts';
import type { WideReason } from './wide.ts';
import { SequenceUses, type StatementSequences } from './sequences.ts';

export interface StatementSource {
  readonly text: Buffer;
  /** The tail of the Parse message: the number of parameter types, and their OIDs. */
  readonly parameterTypes?: Buffer | undefined;
  /** The whole Bind message with its header. Without it, parameters are unknown values. */
  readonly bind?: Buffer | undefined;
}

const MAX_SHAPES = 1000;
/**
 * A scope plan goes into a separate cache with fewer entries if the plan and its SQL text together exceed this many
 * characters.
 */
const LARGE_PLAN = 16 * 1024;
const MAX_LARGE_PLANS = 64;
const LONG_TEXT = 16 * 1024;
/** A statement takes up to this many turns without asking which of them the search path selects. */
const FEW_SEQUENCES = 3;
/** The bytes that are searched for names at the start of a statement that cannot be analyzed. */
const GUESSED_BYTES = 4096;

const runsNothing = (uses: Uses | undefined): boolean =>
  uses === undefined || (uses.functions.length + (uses.sequences?.length ?? 0) === 0 && uses.anySequence === undefined);

/** Computes the scopes that statements may lock, from a copy of a database's lock schema (docs/internals/scopes.md). */
export class ScopeAnalyzer {
  #database: Database = {
    tables: new Tables(),
    routines: new Routines(),
    resolver: new NameResolver([]),
    kinds: new Map(),
    kindOf: () => undefined,
    typeUses: undefined,
  };
  #privileges = new Privileges(this.#database.tables, []);
  readonly #plans = lruCache<Plan>(MAX_SHAPES);
  /** The plans for particular search paths. They have their own cache, so that many tenants evict no other plans. */
  readonly #pathPlans = lruCache<Plan>(2 * MAX_SHAPES);
  readonly #largePlans = lruCache<Plan>(MAX_LARGE_PLANS);
  /** Caches `shapeOf` for long texts. The key is the message's buffer, so an entry is freed with its message. */
  readonly #longShapes = new WeakMap<ArrayBufferLike, { text: Buffer; reading: string; shape: Shape | undefined }>();

  get privileges(): Privileges {
    return this.#privileges;
  }

  update(changes: LockSchemaChanges): void {
    const { relations, routines, general } = changes;
    if (relations.length + routines.length === 0 && general === undefined) return;
    this.#plans.clear();
    this.#pathPlans.clear();
    this.#largePlans.clear();
    this.#database.tables.update(relations);
    this.#database.routines.update(changes);
    if (general === undefined) return;
    const named = new Map<string, ValueKind | undefined>();
    for (const [, name, kind] of general.types)
      named.set(name, named.has(name) && named.get(name) !== kind ? undefined : kind);
    const resolver = new NameResolver(general.roles);
    const kinds = new Map(general.types.map(([oid, , kind]) => [oid, kind]));
    this.#database = {
      ...this.#database,
      resolver,
      kinds,
      kindOf: (name) => named.get(name),
      typeUses: general.typeUses,
      eventUses: general.eventUses,
    };
    this.#privileges = new Privileges(this.#database.tables, general.roles);
  }

  /** Returns the scopes of a text, which are empty if it neither writes nor locks. The parser must be loaded. */
  scopesOf(
    { text, parameterTypes, bind }: StatementSource,
    reading: LexicalSettings,
    temporary?: TableNames,
    paths?: PathSource,
  ): readonly StatementScope[] {
    try {
      const shape = this.#shapeOf(text, reading);
      const general = shape && this.#planOf(shape.text, charsetOf(reading));
      if (shape === undefined || general === undefined) return [WHOLE_DATABASE];
      const path = general.dependsOnPath ? paths?.get() : undefined;
      if (paths?.isWanted === true) return [WHOLE_DATABASE];
      const plan = (path && this.#planOf(shape.text, charsetOf(reading), path)) ?? general;
      const parameters = bind === undefined ? [] : parametersOf(bind, parameterTypes);
      const scopes = plan.scopesWith(new Values(shape, parameters, reading, this.#database.kinds), temporary);
      if (!plan.mayChangePath && plan.unknownTables.size === 0) paths?.keep();
      return scopes;
    } catch (error) {
      // A RangeError means a malformed message, a stack overflow, or a statement that is too complex to analyze.
      if (error instanceof GrammarFailure || error instanceof RangeError) return [WHOLE_DATABASE];
      throw error;
    }
  }

  /** Returns the sequences that a text may use. */
  sequencesOf(source: StatementSource, reading: LexicalSettings, paths?: PathSource): StatementSequences {
    const all = this.#sequencesUnder(undefined, source, reading);
    if (all.sequences.length <= FEW_SEQUENCES) return all;
    const names = new Set(all.sequences.map(({ name }) => name.slice(name.indexOf('.'))));
    const path = names.size < all.sequences.length ? paths?.get() : undefined;
    return path === undefined ? all : this.#sequencesUnder(path, source, reading);
  }

  #sequencesUnder(
    path: SearchPath | undefined,
    { text, parameterTypes, bind }: StatementSource,
    reading: LexicalSettings,
  ): StatementSequences {
    try {
      const shape = this.#shapeOf(text, reading);
      const plan = shape && this.#planOf(shape.text, charsetOf(reading), path);
      if (shape !== undefined && plan !== undefined && plan.reason !== 'too_complex') {
        const { isEmpty, takesAny, defersAny, readsAny, namesPosition } = plan.sequences;
        if (isEmpty) return { sequences: [], takesAny, defersAny, readsAny, namesPosition, isExact: false };
        const parameters = bind === undefined ? [] : parametersOf(bind, parameterTypes);
        return plan.sequences.with(new Values(shape, parameters, reading, this.#database.kinds), path);
      }
    } catch (error) {
      if (!(error instanceof GrammarFailure || error instanceof RangeError)) throw error;
    }
    const guessed = new SequenceUses(this.#database);
    const head = text.toString('utf8', 0, GUESSED_BYTES);
    guessed.guess(head, { path });
    guessed.addText(head);
    guessed.addUnknown({ isDeferred: true });
    return guessed.with(undefined, path);
  }

  /** Returns false only if a text certainly reads no materialized view. */
  mayReadMaterialized(text: Buffer, reading: LexicalSettings): boolean {
    const plan = this.#generalPlan(text, reading);
    return plan === undefined || plan.readsMaterialized || plan.isUnbounded || plan.unknownTables.size > 0;
  }

  /** Returns the plan that holds for every search path, or undefined if the text cannot be analyzed. */
  #generalPlan(text: Buffer, reading: LexicalSettings): Plan | undefined {
    try {
      const shape = this.#shapeOf(text, reading);
      return shape && this.#planOf(shape.text, charsetOf(reading));
    } catch (error) {
      if (error instanceof GrammarFailure || error instanceof RangeError) return undefined;
      throw error;
    }
  }

  /** Returns why `scopesOf` has just given a text the whole database. */
  reasonOf(text: Buffer, reading: LexicalSettings): WideReason {
    const shape = this.#shapeOf(text, reading);
    if (shape === undefined) return 'too_complex';
    const key = charsetOf(reading) + shape.text;
    const plan = this.#plans.get(key) ?? this.#largePlans.get(key);
    return plan === undefined ? 'too_complex' : (plan.reason ?? 'unknown_object');
  }

  /**
   * Whether all functions that a statement may call can run twice. A statement that cannot be analyzed may use any
   * object, including the session's temporary objects, which the schema lacks. It may also execute its parameters.
   */
  callsOnlyRepeatable({ text, bind }: StatementSource, reading: LexicalSettings, hasTemporary: boolean): boolean {
    const plan = this.#generalPlan(text, reading);
    // A later statement of the transaction may call the routine that compares xmin.
    if (plan?.isRepeatable === false || this.#database.routines.anyComparesXmin) return false;
    if (plan !== undefined && !plan.isUnbounded && plan.unknownTables.size === 0) return true;
    if (hasTemporary || UNREPEATABLE.test(bind?.toString('latin1') ?? '')) return false;
    const { routines, tables, typeUses } = this.#database;
    return routines.unrepeatable.size === 0 && !tables.hasUnrepeatable && typeUses?.isUnrepeatable !== true;
  }

  /** Whether a statement may handle the error of lock_timeout. True if the statement may run unknown code. */
  mayCatchLockTimeout({ text }: StatementSource, reading: LexicalSettings): boolean {
    const plan = this.#generalPlan(text, reading);
    if (plan === undefined || plan.isUnbounded || plan.unknownTables.size > 0) return true;
    return plan.catchesLockTimeout || catchesLockTimeout(text.toString('latin1'));
  }

  /** Parses a text without its constants. Returns undefined if it cannot be analyzed. */
  statementsOf(text: Buffer, reading: LexicalSettings): RawStatement[] | undefined {
    const shape = this.#shapeOf(text, reading);
    const bytes = shape && Buffer.from(shape.text, 'latin1');
    if (bytes === undefined || repeatedWords(bytes) > MAX_REPEATED_WORDS) return undefined;
    try {
      return parseBytes(bytes, charsetOf(reading));
    } catch (error) {
      if (error instanceof GrammarFailure) return undefined;
      throw error;
    }
  }

  /** Whether these calls, and all casts and domains, are known to lock no row and to keep the search path. */
  lockNothing(calls: readonly Call[]): boolean {
    const { routines, typeUses } = this.#database;
    if (typeUses !== undefined && (typeUses.functions.length > 0 || typeUses.setsConfig)) return false;
    return calls.every(([by, name]) => {
      if (by === 'operator') return routines.ofOperator(name).length === 0;
      if (by === 'field') return routines.named(name)?.some(({ takesRow }) => takesRow) !== true;
      return routines.named(name)?.length === 0 && name !== 'set_config';
    });
  }

  /**
   * Whether VALIDATE CONSTRAINT on a table locks no row and uses no sequence. PostgreSQL checks a foreign key row by
   * row, and locks each parent, if privileges or row security keep it from reading a whole table.
   */
  validatesWithoutLocks({ schema, name }: { readonly schema: string; readonly name: string }, user: string): boolean {
    const { tables, typeUses } = this.#database;
    const isReadable = (table: Table | undefined): boolean =>
      table?.lineage.every(({ hasRowSecurity }) => !hasRowSecurity) === true &&
      this.#privileges
        .limit([{ ...TABLE_USE, table: table.relation.name }], user)
        .every(({ isWeak }) => isWeak !== true);
    const isChecked = (table: Table): boolean =>
      table.lineage.every(({ writeUses }) => runsNothing(writeUses)) &&
      table.foreignKeys.every(({ parent }) => isReadable(table) && isReadable(tables.get(parent)));
    const named = tables.named(schema, name);
    return named.length > 0 && named.every(isChecked) && runsNothing(typeUses);
  }

  hasRelation(name: string): boolean {
    return this.#database.tables.named('', name).length > 0;
  }

  existingRowsOf(scope: Scope): ExistingRows | undefined {
    return existingRowsOf(this.#database.tables, scope);
  }

  lookupOf(scope: Scope): Lookup | undefined {
    return lookupOf(this.#database.tables, scope);
  }

  #shapeOf(text: Buffer, reading: LexicalSettings): Shape | undefined {
    return text.length > LONG_TEXT ? this.#longShape(text, reading) : shapeOf(text, reading);
  }

  /**
   * Splits a long SQL text into its constants and the text around them. The result is cached, because Parse, Bind,
   * Execute and each retry all need it.
   */
  #longShape(text: Buffer, reading: LexicalSettings): Shape | undefined {
    if (text.length > MAX_SCANNED) return undefined;
    const known = this.#longShapes.get(text.buffer);
    const settings = `${reading.encoding} ${reading.standardStrings}`;
    // Compare the contents too, because sockets reuse their buffers.
    if (known?.reading === settings && known.text.equals(text)) return known.shape;
    const shape = shapeOf(text, reading);
    this.#longShapes.set(text.buffer, { text: Buffer.from(text), reading: settings, shape });
    return shape;
  }

  #planOf(shape: string, charset: Charset, path?: SearchPath): Plan | undefined {
    const prefix = path === undefined ? charset : JSON.stringify(path) + charset;
    const smallPlans = path === undefined ? this.#plans : this.#pathPlans;
    const known = smallPlans.get(prefix + shape) ?? this.#largePlans.get(prefix + shape);
    if (known !== undefined) return known;
    const bytes = Buffer.from(shape, 'latin1');
    if (repeatedWords(bytes) > MAX_REPEATED_WORDS) return undefined;
    const statements = parseBytes(bytes, charset);
    const plan = statements && planOf(statements, this.#database, path);
    if (plan === undefined) return undefined;
    const { sequences } = plan;
    sequences.addText(shape);
    if (sequences.usesDefaults)
      for (const isDeferred of plan.unknownTables.values()) sequences.addUnknown({ isDeferred });
    const plans = shape.length + plan.size > LARGE_PLAN ? this.#largePlans : smallPlans;
    // Build the key from `bytes`, not `shape`. `shape` may be a slice of a larger string, which it would keep in
    // memory.
    plans.set(prefix + bytes.toString('latin1'), plan);
    return plan;
  }
}
