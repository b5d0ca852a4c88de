import { caselessName, FRESH_FUNCTIONS, MAX_PARSED } from '../sql/scopes/schema.ts';
import type { Column, GeneralSchema, Key, Relation, Routine, Trigger, Uses, ValueKind } from '../sql/scopes/schema.ts';
import { UNREPEATABLE } from '../sql/unrepeatable.ts';
import { NEXTVAL, SET_CONFIG, type Expression } from './model/expression.ts';
import type { Definitions, FunctionDefinition } from './model/objects.ts';
import { FIRST_USER_OID } from './model/query.ts';
import type { ColumnDefinition, KeyDefinition, RelationDefinition, TriggerDefinition } from './model/relations.ts';
import { isUnsafeBuiltin, READS_POSITION } from './unsafe-functions.ts';

const BUILTIN_TYPES: GeneralSchema['types'] = [
  [16, 'bool', 'boolean'],
  [17, 'bytea', 'bytea'],
  [20, 'int8', 'integer'],
  [21, 'int2', 'integer'],
  [23, 'int4', 'integer'],
  [25, 'text', 'text'],
  [869, 'inet', 'inet'],
  [1042, 'bpchar', 'char'],
  [1043, 'varchar', 'text'],
  [1082, 'date', 'date'],
  [1114, 'timestamp', 'timestamp'],
  [1184, 'timestamptz', 'timestamptz'],
  [1700, 'numeric', 'numeric'],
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

/** The symbols of the trigger functions that do nothing but assign the column in their first argument, if any. */
const ONLY_ASSIGNS =
  /^(?:moddatetime|insert_username|suppress_redundant_updates_trigger|tsvector_update_trigger(?:_byid|_bycolumn))$/;

const NO_USES: Uses = { functions: [], relations: [], locksRows: false, writes: false, setsConfig: false };
const MATERIALIZED: Uses = { ...NO_USES, isMaterialized: true };

type Expressions = readonly (Partial<Expression> | undefined)[];

const functionsIn = (expressions: Expressions): number[] => expressions.flatMap((one) => one?.functions ?? []);

const expressionsOf = ({ body, defaults, support }: FunctionDefinition): Expressions => [
  body,
  defaults,
  { functions: support },
];

/** Returns the OIDs of the other objects from which `LockSchemaBuilder.routine` computes its result. */
export const inputsOfRoutine = (routine: FunctionDefinition): number[] =>
  functionsIn(expressionsOf(routine)).filter((oid) => oid >= FIRST_USER_OID);

/** Returns the OIDs of the other objects from which `LockSchemaBuilder.relation` directly computes its result. */
export function inputsOfRelation(relation: RelationDefinition): number[] {
  const { schema, columns, triggers, foreignKeys, onRead, onWrite, partitionKey } = relation;
  const used = [
    ...columns.map(({ type }) => type),
    ...foreignKeys.map(({ parent }) => parent),
    ...triggers.map((trigger) => trigger.function),
    ...functionsIn([onRead, onWrite, partitionKey, ...[...columns, ...triggers].map(({ expression }) => expression)]),
  ];
  return [schema, ...used.filter((oid) => oid >= FIRST_USER_OID)];
}

const namesOf = (relation: RelationDefinition | undefined, numbers: readonly number[]): string[] =>
  numbers.flatMap((number) => relation?.columns.find((column) => column.number === number)?.name ?? []);

/** Returns the columns that an expression reads. */
const columnsIn = (relation: RelationDefinition, { columns = [] }: Partial<Expression> = {}): string[] =>
  columns.includes(0) ? relation.columns.map(({ name }) => name) : namesOf(relation, columns);

/** Returns the column or pseudo-column at a position of an index. Returns none for an expression of another form. */
function keyColumnAt(relation: RelationDefinition, { numbers, caseless }: KeyDefinition, at: number): string[] {
  if (numbers[at] !== 0) return namesOf(relation, [numbers[at]]);
  const number = caseless[numbers.slice(0, at).filter((one) => one === 0).length];
  return relation.columns
    .filter((column) => column.number === number && column.isDeterministic)
    .map(({ name }) => caselessName(name))
    .filter((name) => !relation.columns.some((column) => column.name === name));
}

function keyOf(relation: RelationDefinition, key: KeyDefinition): Key {
  const { name, numbers, equal, expression, isUnique, isValid, nullsAreEqual, isDeferrable } = key;
  const isReferable = isUnique && expression === undefined;
  const columns = equal.flatMap((at) => keyColumnAt(relation, key, at));
  return {
    name,
    columns,
    inputs: [...new Set([...namesOf(relation, numbers), ...columnsIn(relation, expression)])],
    isExact: isUnique && !key.isPartial && isValid && columns.length === numbers.length,
    isReferable,
    nullsAreEqual,
    isDeferrable,
  };
}

/** Computes the parts of the lock schema, from which the scopes of statements are derived. */
export class LockSchemaBuilder {
  readonly #definitions: Definitions;

  constructor(definitions: Definitions) {
    this.#definitions = definitions;
  }

  general(): GeneralSchema {
    const { functions, builtIns, types, roles, implicitCalls } = this.#definitions;
    const castable = [...types].flatMap(([oid, { name }]) => {
      const kind = this.#kindOf(oid, true);
      return kind === undefined ? [] : [[oid, name, kind] as const];
    });
    const harmless = [...builtIns.functions.keys(), ...functions.keys()].flatMap(
      (oid) => this.#harmlessName(oid) ?? [],
    );
    const casts = implicitCalls.casts.map((cast) => cast.function).filter((oid) => oid >= FIRST_USER_OID);
    return {
      roles,
      eventUses: this.#uses([{ functions: implicitCalls.eventTriggers }]),
      harmlessFunctions: [...new Set(harmless)],
      operators: implicitCalls.operators
        .filter((operator) => this.#harmlessName(operator.function) === undefined)
        .map((operator) => [operator.name, operator.function]),
      types: [...BUILTIN_TYPES, ...castable],
      typeUses: this.#uses([...Array.from(types.values(), ({ checks }) => checks), { functions: casts }]),
    };
  }

  /** Returns null if the relation does not exist. */
  relation(oid: number): Relation | null {
    const { relations, schemas, functions } = this.#definitions;
    const relation = relations.get(oid);
    const schema = relation && schemas.get(relation.schema);
    if (relation === undefined || schema === undefined) return null;
    const { name, hasRowSecurity, lockers, inserters, parents, partitionKey } = relation;
    const triggers = relation.triggers.filter(
      (trigger) => !trigger.isInherited && functions.get(trigger.function)?.schema !== 'multimaster',
    );
    const foreignKeys = relation.foreignKeys
      .filter(({ isInherited }) => !isInherited)
      .map(({ numbers, parent, parentNumbers, onUpdate, onDelete, isDeferrable }) => ({
        columns: namesOf(relation, numbers),
        parent,
        parentColumns: namesOf(relations.get(parent), parentNumbers),
        onUpdate,
        onDelete,
        isDeferrable,
      }));
    // During a refresh, the model may have a foreign key before it has the columns that the key references.
    const resolved = foreignKeys.filter(({ columns, parentColumns }) => columns.length === parentColumns.length);
    const isOpaque = relation.rules !== undefined || resolved.length < foreignKeys.length;
    return {
      oid,
      schema: schema.name,
      schemaUsers: schema.users,
      name,
      kind: isOpaque ? 'opaque' : (RELATION_KINDS[relation.kind] ?? 'opaque'),
      isSequence: relation.kind === 'S' || undefined,
      hasRowSecurity,
      lockers,
      inserters,
      parents,
      columns: relation.columns.map((column) => this.#column(relation, column)),
      partitionedBy: columnsIn(relation, partitionKey),
      keys: relation.keys.map((key) => keyOf(relation, key)),
      foreignKeys: resolved,
      triggers: triggers.map((trigger) => this.#trigger(relation, trigger)),
      readUses: relation.kind === 'm' ? MATERIALIZED : this.#uses([relation.onRead]),
      refreshUses: relation.kind === 'm' ? this.#uses([relation.onRead]) : undefined,
      ruleUses: this.#uses([relation.rules]),
      writeUses: this.#uses([relation.onWrite, partitionKey, ...triggers.map(({ expression }) => expression)]),
    };
  }

  /** Returns null if the function does not exist, or is known to lock no row. */
  routine(oid: number): Routine | null {
    const routine = this.#definitions.functions.get(oid);
    if (routine === undefined || this.#harmlessName(oid) !== undefined) return null;
    const { schema, name, takesRow, parameters, settings, definer } = routine;
    const setting = (wanted: string): string | undefined =>
      settings.find((one) => one.startsWith(`${wanted}=`))?.slice(wanted.length + 1);
    const setsRole = (setting('role') ?? setting('session_authorization')) !== undefined;
    const runsAs = setsRole ? 'unknown' : (definer ?? undefined);
    // An untrusted language, such as plpython3u, can have effects outside the database.
    const isUnrepeatable =
      schema !== 'pg_catalog' &&
      (routine.language.endsWith('u') ||
        routine.facts.isUnrepeatable ||
        settings.some((text) => UNREPEATABLE.test(text)));
    const searchPath = setting('search_path');
    const repetition = { isUnrepeatable, comparesXmin: isUnrepeatable && routine.facts.comparesXmin };
    const head = { oid, schema, name, takesRow, parameters, searchPath, runsAs, ...repetition } as const;
    const body = ['sql', 'plpgsql'].includes(routine.language) ? routine.source : '';
    if (body.length > MAX_PARSED) return { ...head, language: '', body: '' };
    const language = routine.support.length > 0 ? 'sql' : routine.language;
    return { ...head, language, body, uses: this.#uses(expressionsOf(routine)) };
  }

  /** Returns the name of a function if it is known to lock no row. The name is empty for the proxy's own functions. */
  #harmlessName(oid: number): string | undefined {
    const builtIn = this.#definitions.builtIns.functions.get(oid)?.name;
    if (builtIn !== undefined)
      return (isUnsafeBuiltin(builtIn) ? LOCKS_NO_ROW.test(builtIn) : !builtIn.includes('_to_xml'))
        ? builtIn
        : undefined;
    const routine = this.#definitions.functions.get(oid);
    if (routine === undefined) return undefined;
    const { schema, name, isCompiled, support, returnsTrigger, isVolatile, isInHarmlessLibrary } = routine;
    if (schema === 'multimaster') return '';
    const isHarmless = isCompiled && support.length === 0 && !returnsTrigger && (!isVolatile || isInHarmlessLibrary);
    return isHarmless || (schema === 'pg_catalog' && LOCKS_NO_ROW.test(name)) ? name : undefined;
  }

  #column(relation: RelationDefinition, column: ColumnDefinition): Column {
    const { name } = column;
    const kind = column.isDeterministic ? this.#kindOf(column.type, false) : undefined;
    if (column.isIdentity)
      return { name, kind, default: 'fresh', defaultUses: { ...NO_USES, sequences: relation.sequences } };
    const expression = column.expression ?? this.#definitions.types.get(column.type)?.default;
    const scale = this.#scaleOf(kind, column.type, column.typmod);
    if (expression === undefined) return { name, kind, scale };
    const called = expression.functions
      .map((oid) => this.#harmlessName(oid) ?? '')
      .filter((one) => !PRESERVES_UNIQUENESS.test(one));
    const isFresh = called.length === 1 && FRESH_FUNCTIONS.test(called[0]) && !expression.isConditional;
    return {
      name,
      kind,
      scale,
      default: isFresh ? 'fresh' : 'unknown',
      defaultUses: this.#uses([isFresh ? { sequences: expression.sequences } : expression]),
      generatedFrom: column.isGenerated ? columnsIn(relation, expression) : undefined,
    };
  }

  #trigger(relation: RelationDefinition, trigger: TriggerDefinition): Trigger {
    const { functions, builtIns } = this.#definitions;
    const symbol = (functions.get(trigger.function) ?? builtIns.functions.get(trigger.function))?.source ?? '';
    return {
      function: trigger.function,
      type: trigger.type,
      transitionTables: trigger.transitionTables,
      columns: namesOf(relation, trigger.numbers),
      onlyAssigns: ONLY_ASSIGNS.test(symbol) ? [trigger.firstArgument] : undefined,
      isDeferrable: trigger.isDeferrable,
    };
  }

  #kindOf(oid: number, isCast: boolean): ValueKind | undefined {
    const type = this.#definitions.types.get(oid);
    if (type === undefined) return BUILTIN_TYPES.find((builtin) => builtin[0] === oid)?.[2];
    if (isCast && type.altersValues) return undefined;
    if (type.isCitext) return 'caseless';
    return type.isEnum ? 'text' : this.#kindOf(type.base, isCast);
  }

  #scaleOf(kind: ValueKind | undefined, oid: number, typmod: number): number | undefined {
    const domain = this.#definitions.types.get(oid);
    if (typmod < 0) return domain && this.#scaleOf(kind, domain.base, domain.typmod);
    // After an offset of 4, the low 11 bits of a numeric's modifier are its scale, which may be negative.
    if (kind === 'numeric') return ((typmod - 4) << 21) >> 21;
    return kind === 'timestamp' || kind === 'timestamptz' ? typmod : undefined;
  }

  #uses(expressions: Expressions): Uses | undefined {
    const functions = [...new Set(functionsIn(expressions))].filter((oid) => this.#harmlessName(oid) === undefined);
    const relations = [...new Set(expressions.flatMap((one) => one?.relations ?? []))];
    const setsConfig = functionsIn(expressions).includes(SET_CONFIG);
    const { builtIns, functions: routines } = this.#definitions;
    const isUnrepeatable = functionsIn(expressions).some((oid) =>
      UNREPEATABLE.test((builtIns.functions.get(oid) ?? routines.get(oid))?.name ?? ''),
    );
    const sequences = expressions.flatMap((one) => one?.sequences ?? []);
    const names = functionsIn(expressions).map((oid) => (builtIns.functions.get(oid) ?? routines.get(oid))?.name ?? '');
    const isComputed = expressions.some((one) => one?.calls?.includes(NEXTVAL) === true && one.sequences?.length === 0);
    const readsAny = relations.includes(builtIns.sequencesView) || names.some((name) => READS_POSITION.has(name));
    const anySequence =
      isComputed || names.some((name) => name.startsWith('setval')) ? 'takes' : readsAny ? 'reads' : undefined;
    if (functions.length + relations.length + sequences.length === 0 && !setsConfig && !isUnrepeatable && !anySequence)
      return undefined;
    return {
      setsConfig,
      isUnrepeatable,
      functions,
      relations,
      sequences: sequences.length > 0 ? sequences : undefined,
      anySequence,
      locksRows: expressions.some((one) => one?.locksRows),
      writes: expressions.some((one) => one?.writes),
    };
  }
}
