import { quote } from '../../../runtime/sql-text.ts';
import type { Relation } from '../../pgoutput/messages.ts';
import type { RowChange, Tuple, Value } from '../../pgoutput/tuples.ts';
import { parentSql, placeForeignKey, type PlacedForeignKey } from '../foreign-keys/placed-foreign-key.ts';
import type { ColumnInfo, TableInfo } from './table-info.ts';

/** A statement and its parameters in text format. */
export interface Statement {
  /** Identifies the statement in the session's cache of prepared statements. */
  readonly key: string;
  readonly sql: string;
  readonly parameters: readonly (Buffer | null)[];
}

/** The statement for one row change. */
export interface RowStatement extends Statement {
  /** The values that an UPDATE must give to identity columns, as JSON; see identity-columns.ts. */
  readonly identity?: Buffer;
}

/** The cached definitions of local tables. The transactions of one session share them until the schema changes. */
export interface TableCache {
  /**
   * The key is the content of the origin's RELATION message, so a changed definition on the origin gets a new entry.
   */
  readonly statements: Map<string, TableStatements>;
  /** Counts table lookups, to give each TableStatements a unique ID. */
  lookups: number;
  /** True if the cache was filled after a schema statement, whose transaction may still be rolled back. */
  isTentative?: boolean;
}

/** A column's position, and the SQL of the value that was sent for it. */
type Assignment = readonly [column: number, sent: string];

export const tableName = (relation: { schema: string; name: string }): string =>
  `${quote(relation.schema)}.${quote(relation.name)}`;

/** Returns an expression for the text in which the origin sends a value of a lossy type. */
export const exactText = (value: string): string => `multimaster.exact_text(${value})`;

/**
 * Returns an SQL condition that two lists of values are binary-equal. Without the casts to record, PostgreSQL would
 * compare the rows column by column, and look for a `*=` operator of each type.
 */
const sameImage = (a: readonly string[], b: readonly string[]): string =>
  `ROW(${a.join(', ')})::record OPERATOR(pg_catalog.*=) ROW(${b.join(', ')})::record`;

/** Collects parameters and gives their placeholders. */
class Parameters {
  readonly values: (Buffer | null)[] = [];

  add(value: Value): string {
    this.values.push(value ?? null);
    return `$${this.values.length}`;
  }
}

/**
 * A WHERE condition that finds a row. `shape` distinguishes the variants of the condition in cache keys. `condition` is
 * a function so that the SQL is built only on a cache miss.
 */
interface Match {
  readonly shape: string;
  readonly condition: () => string;
}

/**
 * Builds the SQL statements that apply row changes to a local table. Tables and columns are identified by name, because
 * OIDs differ between nodes. Every value arrives as text and is converted to the local column's type, so both sides
 * only need to have the same columns.
 */
export class TableStatements {
  readonly id: string;
  readonly relation: Relation;
  readonly info: TableInfo;
  readonly name: string;
  /** The table's name for a FROM clause, with ONLY unless the table is partitioned. */
  readonly only: string;
  readonly foreignKeys: readonly PlacedForeignKey[];
  /**
   * The positions of the columns that replay writes. Generated columns are excluded, because this server computes them.
   */
  readonly writtenColumns: readonly number[];
  readonly keyColumns: readonly number[];
  readonly #sql = new Map<string, string>();
  /**
   * The GENERATED ALWAYS AS IDENTITY columns outside the key. Decoding does not show whether an UPDATE changed them.
   */
  readonly #hiddenIdentity: readonly number[];
  readonly #identityKey: readonly number[];

  /** `id` must be unique in the session, also among different definitions of the same table. */
  constructor(relation: Relation, info: TableInfo, id: string) {
    this.relation = relation;
    this.info = info;
    this.name = tableName(relation);
    this.only = info.isPartitioned === true ? this.name : `ONLY ${this.name}`;
    this.id = id;
    const places = relation.columns.map((_, i) => i);
    this.writtenColumns = places.filter((i) => this.#column(i)?.generated !== true);
    this.keyColumns = places.filter((i) => relation.columns[i].key);
    const always = places.filter((i) => this.#column(i)?.identityAlways === true);
    this.#hiddenIdentity = always.filter((i) => !relation.columns[i].key);
    this.#identityKey = always.filter((i) => relation.columns[i].key);
    this.foreignKeys = info.foreignKeys.map((foreignKey) => placeForeignKey(relation, info, foreignKey));
  }

  #column(i: number): ColumnInfo | undefined {
    return i < 0 ? undefined : this.info.columns.get(this.relation.columns[i].name);
  }

  #cast(i: number): string {
    const column = this.#column(i);
    return column === undefined ? '' : `::${column.type}`;
  }

  #quoted(i: number): string {
    return quote(this.relation.columns[i].name);
  }

  /**
   * Returns the statement that applies a change. With `careful`, an UPDATE also sets identity columns outside the key,
   * and a row without a key is matched by its text form if no row is binary-equal.
   */
  build(change: RowChange, careful: boolean): RowStatement {
    const { old, row } = change;
    if (change.type === 'delete') {
      if (old === undefined) throw new Error(`delete without the old row on ${this.name}`);
      return this.#delete(old, change.oldIsKey, careful);
    }
    if (row === undefined) throw new Error(`${change.type} without a row on ${this.name}`);
    if (change.type === 'insert') return this.#insert(row);
    const identityChanged = old !== undefined && this.#identityKey.some((i) => !sameValue(old[i], row[i]));
    const setsIdentity = identityChanged || (careful && this.#hiddenIdentity.length > 0);
    const statement = this.#update(change, careful, setsIdentity);
    if (!setsIdentity) return statement;
    const values = this.relation.columns.flatMap(({ name }, i) =>
      this.#isIdentityAlways(i) ? [[name, row[i]?.toString() ?? null] as const] : [],
    );
    return { ...statement, identity: Buffer.from(JSON.stringify(Object.fromEntries(values))) };
  }

  get hasHiddenIdentity(): boolean {
    return this.#hiddenIdentity.length > 0;
  }

  get copySql(): string {
    return `COPY ${this.name} (${this.writtenColumns.map((i) => this.#quoted(i)).join(', ')}) FROM STDIN`;
  }

  #insert(row: Tuple): Statement {
    const columns = this.writtenColumns;
    const parameters = columns.map((i) => row[i] ?? null);
    return this.#statement('i', parameters, () => this.#insertSql());
  }

  #insertSql(): string {
    const columns = this.writtenColumns;
    if (columns.length === 0) return `INSERT INTO ${this.name} DEFAULT VALUES`;
    const names = columns.map((i) => this.#quoted(i)).join(', ');
    const values = columns.map((_, at) => `$${at + 1}`).join(', ');
    return `INSERT INTO ${this.name} (${names}) OVERRIDING SYSTEM VALUE VALUES (${values})`;
  }

  /**
   * Builds the UPDATE of one row. If the table has a BEFORE UPDATE trigger, unique columns are set only if they change.
   * With such a trigger, even one that does not fire, setting a unique column makes PostgreSQL lock the row FOR UPDATE,
   * which would block foreign key checks.
   */
  #update({ old, oldIsKey, row = [] }: RowChange, careful: boolean, setsIdentity: boolean): Statement {
    const parameters = new Parameters();
    const byKey = old === undefined || oldIsKey;
    const hasTrigger = setsIdentity || this.info.beforeUpdate === true;
    const isUnique = (i: number): boolean => hasTrigger && this.#column(i)?.unique === true;
    const stays = (i: number): boolean => this.relation.columns[i].key && sameValue((old ?? row)[i], row[i]);
    const written = this.writtenColumns.filter(
      (i) => row[i] !== undefined && !this.#isIdentityAlways(i) && !(isUnique(i) && stays(i)),
    );
    const assignments = written.map((i): Assignment => [i, parameters.add(row[i])]);
    const { condition, shape } = this.match(old ?? row, byKey, parameters, careful);
    // Decoding does not show whether these identity columns have changed, so the WHERE clause checks that they have
    // not. If one has changed, the UPDATE finds no row. The replay is then retried in `careful` mode, which sets these
    // columns.
    const hidden = setsIdentity ? [] : this.#hiddenIdentity;
    const unchanged = hidden.map((i) => `${this.#quoted(i)} = ${parameters.add(row[i])}`);
    const complete = written.length === this.writtenColumns.length;
    // Setting an input of a generated column makes PostgreSQL recompute that column, so leave unchanged inputs alone.
    // That does not help with a BEFORE UPDATE trigger, which always causes recomputation.
    const sparesInputs = careful && !hasTrigger && this.info.hasChecksums === true;
    const kind = `${setsIdentity ? 'a' : sparesInputs ? 'g' : 'u'}${complete ? '*' : written.join(',')};${shape}`;
    return this.#statement(kind, parameters.values, () => {
      const partition = this.info.isThroughAncestor === true ? [`tableoid = ${this.info.oid}`] : [];
      const where = [condition(), ...unchanged, ...partition].join(' AND ');
      const update = (set: string): string => `UPDATE ${this.only} SET ${set} WHERE ${where}`;
      if (written.length > 0 || this.#noOpAssignment() !== undefined)
        return this.updateSql(assignments, sparesInputs ? (i) => this.#isInput(i) : isUnique, update);
      if (setsIdentity) return update(`${this.#quoted(this.writtenColumns[0])} = DEFAULT`);
      return `SELECT FROM ${this.only} WHERE ${where} FOR NO KEY UPDATE`;
    });
  }

  #isInput(i: number): boolean {
    const { name } = this.relation.columns[i];
    return [...this.info.columns.values()].some(({ computed }) => computed?.from.includes(name) === true);
  }

  /** Returns a no-op assignment `c = c`, preferably of a column that is not unique. */
  #noOpAssignment(alias = ''): string | undefined {
    const settable = this.writtenColumns.filter((i) => !this.#isIdentityAlways(i));
    const column = settable.find((i) => this.#column(i)?.unique !== true) ?? settable.at(0);
    return column === undefined ? undefined : `${this.#quoted(column)} = ${alias}${this.#quoted(column)}`;
  }

  /**
   * Returns an UPDATE that avoids setting certain columns needlessly.
   *
   * - `isSpared` selects those columns. They are set only in rows where at least one of them changes.
   * - `update` builds the statement from a SET list. The statement must end with its WHERE condition.
   * - `alias` is the prefix of the table's columns in that statement, such as "t.".
   */
  updateSql(
    assignments: readonly Assignment[],
    isSpared: (column: number) => boolean,
    update: (set: string) => string,
    alias = '',
  ): string {
    const setting = (some: readonly Assignment[]): string => {
      const set = some.map(([i, sent]) => `${this.#quoted(i)} = ${this.#newValue(i, sent, alias + this.#quoted(i))}`);
      return update((set.length > 0 ? set : [this.#noOpAssignment(alias)]).join(', '));
    };
    const spared = assignments.filter(([i]) => isSpared(i));
    if (spared.length === 0) return setting(assignments);
    const cast = (i: number): string => `::${this.#column(i)?.base ?? this.#column(i)?.type ?? 'pg_catalog.text'}`;
    const stay = sameImage(
      spared.map(([i]) => alias + this.#quoted(i) + cast(i)),
      spared.map(([i, sent]) => sent + cast(i)),
    );
    return `WITH changed AS (${setting(assignments)} AND NOT ${stay} RETURNING 1),
      spared AS (${setting(assignments.filter(([i]) => !isSpared(i)))} AND ${stay} RETURNING 1)
      SELECT FROM changed UNION ALL SELECT FROM spared`;
  }

  /**
   * Returns the expression to assign to a column. An unchanged value of a domain is kept instead of being cast again,
   * because the domain's constraints might no longer accept it.
   */
  #newValue(i: number, sent: string, now: string): string {
    const { base, type, lossy } = this.#column(i) ?? {};
    if (typeof base !== 'string') return sent;
    const text = (value: string): string =>
      lossy === true ? exactText(`${value}::${base}`) : `${value}::${base}::pg_catalog.text`;
    return (
      `CASE WHEN ${text(now)} COLLATE pg_catalog."C" ` +
      `IS NOT DISTINCT FROM ${text(sent)} THEN ${now} ELSE ${sent}::${base}::${type} END`
    );
  }

  #isIdentityAlways(i: number): boolean {
    return this.#hiddenIdentity.includes(i) || this.#identityKey.includes(i);
  }

  /**
   * Returns a statement that applies an UPDATE as DELETE and INSERT. Values that were not sent are taken from the
   * deleted row. This is unsafe with concurrent writers: a statement that waits for the row's lock would find the row
   * deleted, and would not see its replacement.
   */
  replace({ old, oldIsKey, row = [] }: RowChange, careful: boolean): Statement {
    const parameters = new Parameters();
    const { condition, shape } = this.match(old ?? row, old === undefined || oldIsKey, parameters, careful);
    const columns = this.writtenColumns;
    const values = columns.map((i) => {
      if (row[i] === undefined) return `d.${this.#quoted(i)}`;
      return `${parameters.add(row[i])}::${this.#column(i)?.type ?? 'pg_catalog.text'}`;
    });
    const unsent = columns.filter((i) => row[i] === undefined);
    return this.#statement(`r${unsent.join(',')};${shape}`, parameters.values, () => {
      const names = columns.map((i) => this.#quoted(i)).join(', ');
      return `WITH d AS (DELETE FROM ${this.only} WHERE ${condition()} RETURNING *)
        INSERT INTO ${this.name} (${names}) OVERRIDING SYSTEM VALUE SELECT ${values.join(', ')} FROM d`;
    });
  }

  #delete(before: Tuple, byKey: boolean, careful: boolean): Statement {
    const parameters = new Parameters();
    const { condition, shape } = this.match(before, byKey, parameters, careful);
    return this.#statement(`d${shape}`, parameters.values, () => `DELETE FROM ${this.only} WHERE ${condition()}`);
  }

  /**
   * Returns a query that looks up a row by its key, and finds it only if its foreign key columns have the expected
   * values. `values` has the key's values, followed by the expected foreign key values.
   */
  rowWith(placed: PlacedForeignKey, values: readonly (Buffer | null)[]): Statement {
    const placeholders = values.map((_, at) => `$${at + 1}`);
    return this.#statement(`k${placed.foreignKey.name}`, values, () => this.rowWithSql(placed, placeholders));
  }

  rowWithSql(placed: PlacedForeignKey, placeholders: readonly string[]): string {
    const here = placed.foreignKey.columns.map((name) => {
      const { bare, generated } = this.info.columns.get(name) ?? {};
      return typeof bare === 'string' && generated === false ? `${quote(name)}::${bare}` : quote(name);
    });
    const sent = placed.key(placeholders.slice(this.keyColumns.length));
    return `SELECT FROM ${this.only} t WHERE ${this.#keySql(placeholders)} AND ${sameImage(here, sent)}`;
  }

  /**
   * Returns a query that finds the row to which a foreign key refers, and locks it FOR KEY SHARE, as PostgreSQL's own
   * foreign key trigger does.
   */
  parent(placed: PlacedForeignKey, values: readonly (Buffer | null)[]): Statement {
    return this.#statement(`p${placed.foreignKey.name}`, values, () =>
      parentSql(
        placed,
        values.map((_, at) => `$${at + 1}`),
      ),
    );
  }

  /** Returns a query that locks a row. `mode` is the lock strength, such as KEY SHARE. */
  lock(before: Tuple, byKey: boolean, mode: string): Statement {
    const parameters = new Parameters();
    // No later attempt looks for a missing row, and equal tsquery values can differ in their bytes.
    const careful = this.writtenColumns.some((i) => this.#column(i)?.lossy === true);
    const { condition, shape } = this.match(before, byKey, parameters, careful);
    return this.#statement(
      `l${mode};${shape}`,
      parameters.values,
      () => `SELECT FROM ${this.only} WHERE ${condition()} FOR ${mode}`,
    );
  }

  /** Returns a query for any row of this table that has the given foreign key values. */
  child(placed: PlacedForeignKey, values: readonly (Buffer | null)[]): Statement {
    const placeholders = values.map((_, at) => `$${at + 1}`);
    return this.#statement(`c${placed.foreignKey.name}`, values, () => this.childSql(placed, placeholders));
  }

  childSql(placed: PlacedForeignKey, placeholders: readonly string[]): string {
    const { childOperators, columns } = placed.foreignKey;
    const key = placed.key(placeholders);
    const conditions = columns.map((name, at) => `${quote(name)} ${childOperators[at]} ${key[at]}`);
    return `SELECT FROM ${this.only} WHERE ${conditions.join(' AND ')} LIMIT 1`;
  }

  /** Returns a condition for exactly one row: by key or, under REPLICA IDENTITY FULL, any one row with equal values. */
  match(before: Tuple, byKey: boolean, parameters: Parameters, careful = false): Match {
    return byKey ? this.#matchKey(before, parameters) : this.#matchImage(before, parameters, careful);
  }

  #matchKey(before: Tuple, parameters: Parameters): Match {
    if (this.keyColumns.length === 0) throw new Error(`${this.name} has no replica identity`);
    const placeholders = this.keyColumns.map((i) => parameters.add(before[i]));
    return { condition: () => this.#keySql(placeholders), shape: '' };
  }

  /** The values are cast, because operators of records and other polymorphic types cannot infer a parameter's type. */
  #keySql(values: readonly string[]): string {
    return this.keyColumns
      .map((i, at) => `${this.#quoted(i)} ${this.#column(i)?.equals ?? '='} ${values[at]}${this.#cast(i)}`)
      .join(' AND ');
  }

  #matchImage(before: Tuple, parameters: Parameters, careful: boolean): Match {
    const first = parameters.values.length + 1;
    let shape = careful ? 't' : 'f';
    for (const i of this.writtenColumns) {
      parameters.add(before[i]);
      if (this.#column(i)?.indexed === true) shape += before[i] === null ? 'n' : 'v';
    }
    return { condition: () => this.#imageSql(before, first, careful), shape };
  }

  /**
   * Returns the condition that finds one row of a keyless table by binary equality. The origin sends values as text,
   * and a parsed value can differ in its bytes from the stored one: an array that once contained NULL keeps its null
   * bitmap. So if `careful` is true, the condition falls back to comparing the values as text. Among rows
   * with the same text, it prefers one with the same exact text, which a proxy before SINCE_0_11 does not send.
   */
  #imageSql(before: Tuple, first: number, careful: boolean): string {
    const names: string[] = [];
    const values: string[] = [];
    const lookups: string[] = [];
    const preferred: string[] = [];
    this.writtenColumns.forEach((i, at) => {
      const column = this.#column(i);
      if (column === undefined)
        throw new Error(`column ${this.#quoted(i)} of ${this.name} does not exist on this node`);
      const placeholder = `$${first + at}::${column.base ?? column.type}`;
      names.push(`t.${this.#quoted(i)}${column.base === null ? '' : `::${column.base}`}`);
      values.push(placeholder);
      if (column.lossy === true)
        preferred.push(
          `${exactText(names[at])} COLLATE pg_catalog."C" OPERATOR(pg_catalog.<>) ${exactText(placeholder)}`,
        );
      if (!column.indexed) return;
      const isNull = before[i] === null;
      lookups.push(`${this.#quoted(i)} ${isNull ? 'IS NULL' : `${column.equals ?? '='} ${placeholder}`}`);
    });
    // Without the casts to record, PostgreSQL would compare column by column, and look for a `*=` operator of each
    // type.
    const [here, sent] = [`ROW(${names.join(', ')})::record`, `ROW(${values.join(', ')})::record`];
    const inner = lookups.map((lookup) => `t.${lookup}`);
    const found = (image: string, place = 't.ctid') =>
      `(SELECT ${place} FROM ${this.only} t WHERE ${[...inner, image].join(' AND ')} LIMIT 1)`;
    const same = found(`${here} OPERATOR(pg_catalog.*=) ${sent}`);
    const order = preferred.length > 0 ? ` ORDER BY ${preferred.join(', ')}` : '';
    const text = `${here}::pg_catalog.text OPERATOR(pg_catalog.=) ${sent}::pg_catalog.text${order}`;
    // Repeat the lookup conditions in the outer statement, so that its partitions are pruned too.
    if (this.info.isPartitioned === true)
      return [...lookups, `(tableoid, ctid) = ${found(text, 't.tableoid, t.ctid')}`].join(' AND ');
    return careful ? `ctid = COALESCE(${same}, ${found(text)})` : `ctid = ${same}`;
  }

  #statement(kind: string, parameters: readonly (Buffer | null)[], write: () => string): Statement {
    const sql = this.#sql.getOrInsertComputed(kind, write);
    return { key: `${this.id} ${kind}`, sql, parameters };
  }
}

export function sameValue(a: Value, b: Value): boolean {
  return a === b || (Buffer.isBuffer(a) && Buffer.isBuffer(b) && a.equals(b));
}
