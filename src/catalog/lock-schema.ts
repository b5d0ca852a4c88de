import type { ClientBase } from 'pg';
import { FRESH_FUNCTIONS, MAX_PARSED } from '../sql/scopes/schema.ts';
import type { Column, Key, LockSchema, Relation, Routine, Uses, ValueKind } from '../sql/scopes/schema.ts';
import { grouped } from '../sql/scopes/tables.ts';
import { LOCK_CATALOG } from './lock-schema-query.ts';
import type { LockCatalog } from './lock-schema-query.ts';
import { isUnsafeBuiltin } from './unsafe-functions.ts';

const BUILTIN_TYPES: LockSchema['types'] = [
  [16, 'bool', 'boolean'],
  [20, 'int8', 'integer'],
  [21, 'int2', 'integer'],
  [23, 'int4', 'integer'],
  [25, 'text', 'text'],
  [1043, 'varchar', 'text'],
  [2950, 'uuid', 'uuid'],
];

const RELATION_KINDS: Partial<Record<string, Relation['kind']>> = { r: 'table', p: 'partitioned', v: 'view' };

/** Functions of pg_catalog that lock no row, although they have side effects or are wrapped by the proxy. */
const LOCKS_NO_ROW = new RegExp(
  '^(?:nextval|setval|set_config|txid_current|pg_(?:current_xact_id|export_snapshot|notify|listening_channels|' +
    '(?:try_)?advisory_|logical_emit_message|(?:cancel|terminate)_backend))',
);

/** Casts and concatenation. A default such as nextval() remains unique when these functions are applied to it. */
const PRESERVES_UNIQUENESS = /^(?:int[248]|numeric|text|varchar|regclass|textcat|textanycat|anytextcat)$/;

const FUNCTIONS = /:(?:funcid|opfuncid|aggfnoid|winfnoid) ([1-9]\d*)/g;

const numbersIn = (tree: string, field: RegExp): number[] =>
  tree === '' ? [] : [...new Set(Array.from(tree.matchAll(field), (match) => Number(match[1])))];

type Row<Part extends Exclude<keyof LockCatalog, 'builtins'>> = LockCatalog[Part][number];

function byRelation<One extends { readonly relation: number }>(rows: readonly One[]): (oid: number) => One[] {
  const groups = grouped(rows, ({ relation }) => relation);
  return (oid) => groups.get(oid) ?? [];
}

/**
 * Loads the description of the schema from which the scopes of statements are derived. The query reads only catalogs,
 * waits for no table lock and runs no user code. `client` must be one of the proxy's connections, which have JIT off.
 */
export async function loadLockSchema(client: ClientBase): Promise<LockSchema> {
  const { rows } = await client.query<LockCatalog>({ name: 'lock schema', text: LOCK_CATALOG });
  return new SchemaBuilder(rows[0]).build();
}

class SchemaBuilder {
  readonly #catalog: LockCatalog;
  readonly #harmless = new Map<number, string>();
  readonly #types: ReadonlyMap<number, Row<'types'>>;
  readonly #columnsOf: (relation: number) => Row<'columns'>[];

  constructor(catalog: LockCatalog) {
    this.#catalog = catalog;
    this.#types = new Map(catalog.types.map((type) => [type.oid, type]));
    this.#columnsOf = byRelation(catalog.columns);
    for (const [oid, name] of Object.entries(catalog.builtins))
      if (isUnsafeBuiltin(name) ? LOCKS_NO_ROW.test(name) : !name.includes('_to_xml'))
        this.#harmless.set(Number(oid), name);
    for (const { oid, schema, name, isHarmless } of catalog.functions)
      if (isHarmless || (schema === 'pg_catalog' && LOCKS_NO_ROW.test(name))) this.#harmless.set(oid, name);
  }

  build(): LockSchema {
    const { functions, operators, types, expressions } = this.#catalog;
    const castable = types.flatMap(({ oid, name }) => {
      const kind = this.#kindOf(oid, true);
      return kind === undefined ? [] : [[oid, name, kind] as const];
    });
    return {
      relations: this.#relations(),
      roles: this.#catalog.roles,
      routines: functions.filter(({ oid }) => !this.#harmless.has(oid)).map((row) => this.#routine(row)),
      harmlessFunctions: [...new Set(this.#harmless.values())],
      operators: operators.filter((row) => !this.#harmless.has(row.function)).map((row) => [row.name, row.function]),
      types: [...BUILTIN_TYPES, ...castable],
      typeUses: this.#uses(expressions.filter(({ relation }) => relation === 0)),
    };
  }

  #relations(): Relation[] {
    const catalog = this.#catalog;
    const parents = byRelation(catalog.parents);
    const keys = byRelation(catalog.keys);
    const foreignKeys = byRelation(catalog.foreignKeys);
    const triggers = byRelation(catalog.triggers);
    const expressions = byRelation(catalog.expressions);
    return catalog.relations.map((relation) => {
      const { oid } = relation;
      const trees = (use: string): Row<'expressions'>[] => expressions(oid).filter((row) => row.use === use);
      return {
        ...relation,
        kind: trees('rule').length > 0 ? 'opaque' : (RELATION_KINDS[relation.kind] ?? 'opaque'),
        parents: parents(oid).map(({ parent }) => parent),
        columns: this.#columnsOf(oid).map((row) => this.#column(row)),
        partitionedBy: trees('partition').flatMap(({ tree }) => this.#inputs(oid, tree)),
        keys: keys(oid).map((row) => this.#key(row)),
        foreignKeys: foreignKeys(oid).map(({ relation: child, numbers, parentNumbers, ...rest }) => ({
          ...rest,
          columns: this.#names(child, numbers),
          parentColumns: this.#names(rest.parent, parentNumbers),
        })),
        triggers: triggers(oid).map((row) => ({
          function: row.function,
          type: row.type,
          transitionTables: row.transitionTables,
          columns: this.#names(oid, row.numbers),
          onlyAssigns: row.assigned === null ? undefined : [row.assigned],
          isDeferrable: row.isDeferrable,
        })),
        readUses: this.#uses(trees('read')),
        writeUses: this.#uses([...trees('write'), ...trees('partition'), ...triggers(oid)]),
      };
    });
  }

  #column(row: Row<'columns'>): Column {
    const { name } = row;
    const kind = row.isDeterministic ? this.#kindOf(row.type, false) : undefined;
    if (row.isIdentity) return { name, kind, default: 'fresh' };
    const tree = row.tree ?? this.#types.get(row.type)?.tree ?? null;
    if (tree === null) return { name, kind };
    const called = numbersIn(tree, FUNCTIONS)
      .map((oid) => this.#harmless.get(oid) ?? '')
      .filter((one) => !PRESERVES_UNIQUENESS.test(one));
    const isFresh = called.length === 1 && FRESH_FUNCTIONS.test(called[0]) && !/\{(?:CASE|COALESCE|MINMAX)/.test(tree);
    return {
      name,
      kind,
      default: isFresh ? 'fresh' : 'unknown',
      defaultUses: isFresh ? undefined : this.#uses([{ tree }]),
      generatedFrom: row.isGenerated ? this.#inputs(row.relation, tree) : undefined,
    };
  }

  #key({ relation, name, numbers, equal, tree, isUnique, isValid, nullsAreEqual, isDeferrable }: Row<'keys'>): Key {
    const isReferable = isUnique && tree === '';
    return {
      name,
      columns: this.#names(relation, equal),
      inputs: [...new Set([...this.#names(relation, numbers), ...this.#inputs(relation, tree)])],
      isExact: isReferable && isValid && equal.length === numbers.length,
      isReferable,
      nullsAreEqual,
      isDeferrable,
    };
  }

  #routine(row: Row<'functions'>): Routine {
    const { oid, schema, name, body, takesRow } = row;
    if (body.length > MAX_PARSED) return { oid, schema, name, takesRow, language: '', body: '' };
    return {
      oid,
      schema,
      name,
      takesRow,
      language: row.isAggregate ? 'sql' : row.language,
      body,
      uses: this.#uses([row]),
    };
  }

  #kindOf(oid: number, isCast: boolean): ValueKind | undefined {
    const type = this.#types.get(oid);
    if (type === undefined) return BUILTIN_TYPES.find((builtin) => builtin[0] === oid)?.[2];
    if (isCast && type.altersValues) return undefined;
    return type.isEnum ? 'text' : this.#kindOf(type.base, isCast);
  }

  #names(relation: number, numbers: readonly number[]): string[] {
    return numbers.flatMap((number) => this.#columnsOf(relation).find((row) => row.number === number)?.name ?? []);
  }

  /** Returns the columns that an expression reads. Attribute number 0 is a whole-row reference. */
  #inputs(relation: number, tree: string): string[] {
    const numbers = numbersIn(tree, /:varattno (\d+)/g);
    return numbers.includes(0) ? this.#columnsOf(relation).map(({ name }) => name) : this.#names(relation, numbers);
  }

  #uses(rows: readonly { readonly tree: string | null }[]): Uses | undefined {
    const tree = rows.map((row) => row.tree ?? '').join(' ');
    const functions = numbersIn(tree, FUNCTIONS).filter((oid) => !this.#harmless.has(oid));
    const relations = numbersIn(tree, /:relid ([1-9]\d*)/g);
    if (functions.length + relations.length === 0) return undefined;
    return {
      functions,
      relations,
      locksRows: tree.includes(':rowMarks ('),
      writes: /:resultRelation [1-9]/.test(tree),
    };
  }
}
