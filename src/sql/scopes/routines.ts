import { Multimap } from '../../runtime/multimap.ts';
import { parse } from '../text/parser.ts';
import type { RawStatement } from '../text/parser.ts';
import { repeatedWords } from '../repeated-words.ts';
import { descendants, stringOf } from '../text/tree.ts';
import type { Budget } from './budget.ts';
import { ANY_NAME, withDynamicReads } from './dynamic-sql.ts';
import { extractSql } from './extract-sql.ts';
import type { ExtractedSql } from './extract-sql.ts';
import type { GeneralSchema, LockSchemaChanges, Routine } from './schema.ts';
import { grouped } from './tables.ts';

const NODES_PER_WORD = 8;

export interface Body extends Omit<ExtractedSql, 'statements'> {
  readonly statements: readonly RawStatement[];
  /** The last parts of all column references, such as `id` for `NEW.id`. */
  readonly fields: ReadonlySet<string>;
}

/** Parses a routine's body. Returns undefined if it cannot be analyzed. Throws GrammarFailure or RangeError. */
export function parseBody(language: string, text: string, budget: Budget): Body | undefined {
  if (language !== 'sql' && language !== 'plpgsql') return undefined;
  budget.spend(text.length);
  const extract =
    language === 'sql'
      ? { statements: [text], assigns: undefined, changed: new Set<string>(), returnsOld: false }
      : extractSql(text);
  const sql = (language === 'sql' ? [text] : withDynamicReads(extract.statements, budget)).join(';');
  budget.spend(NODES_PER_WORD * repeatedWords(Buffer.from(sql)));
  const statements = parse(sql);
  const fields = new Set(Array.from(descendants(statements, 'ColumnRef'), (one) => stringOf(one.fields?.at(-1))));
  return statements && { ...extract, statements, fields };
}

/** Finds the functions and procedures of a database, and parses each body when it is first needed. */
export class Routines {
  readonly #byOid = new Map<number, Routine>();
  readonly #byName = new Multimap<string, Routine>();
  readonly #unrepeatable = new Set<number>();
  readonly #comparingXmin = new Set<number>();
  #operators: ReadonlyMap<string, GeneralSchema['operators']> = new Map();
  #harmless: ReadonlySet<string> = new Set();
  readonly #bodies = new Map<string, Body | undefined>();
  readonly #bodiesByOid = new Map<number, Body | undefined>();

  update({ routines, general }: LockSchemaChanges): void {
    for (const [oid, now] of routines) {
      const before = this.#byOid.get(oid);
      if (before !== undefined) {
        this.#byName.delete(before.name, before);
        this.#bodies.delete(`${before.language} ${before.body}`);
      }
      this.#byOid.delete(oid);
      this.#bodiesByOid.delete(oid);
      this.#unrepeatable.delete(oid);
      this.#comparingXmin.delete(oid);
      if (now === null) continue;
      if (now.comparesXmin === true) this.#comparingXmin.add(oid);
      if (now.isUnrepeatable === true || now.uses?.isUnrepeatable === true) this.#unrepeatable.add(oid);
      this.#byOid.set(oid, now);
      this.#byName.add(now.name, now);
    }
    if (general === undefined) return;
    this.#operators = grouped(general.operators, ([name]) => name);
    this.#harmless = new Set(general.harmlessFunctions);
  }

  /** The OIDs of the routines that must not run twice for one statement. */
  get unrepeatable(): ReadonlySet<number> {
    return this.#unrepeatable;
  }

  get anyComparesXmin(): boolean {
    return this.#comparingXmin.size > 0;
  }

  get(oid: number): Routine | undefined {
    return this.#byOid.get(oid);
  }

  /** Returns the overloads of a name, except those known to lock no row. Returns undefined if the name is unknown. */
  named(name: string, schema = ''): Routine[] | undefined {
    if (name === ANY_NAME) return [...this.#byOid.values()];
    const found = this.#byName.get(name).filter((routine) => schema === '' || routine.schema === schema);
    const isHarmless = schema === 'multimaster' || (schema !== 'pg_temp' && this.#harmless.has(name));
    return found.length > 0 || isHarmless ? found : undefined;
  }

  ofOperator(name: string): number[] {
    return this.#operators.get(name)?.map(([, oid]) => oid) ?? [];
  }

  /**
   * Returns the parsed body of a routine. Routines with identical source, as in per-tenant schemas, share the result.
   */
  bodyOf(oid: number, budget: Budget): Body | undefined {
    budget.spend(1);
    if (this.#bodiesByOid.has(oid)) return this.#bodiesByOid.get(oid);
    const { language = '', body = '' } = this.get(oid) ?? {};
    const name = `${language} ${body}`;
    if (!this.#bodies.has(name)) this.#bodies.set(name, parseBody(language, body, budget));
    return this.#bodiesByOid.set(oid, this.#bodies.get(name)).get(oid);
  }
}
