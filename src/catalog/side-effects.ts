import { forEachPaced } from '../runtime/pace.ts';
import { hasOneSpelling } from '../sql/hash-name.ts';
import type { SideEffects } from '../sql/side-effects.ts';
import { DependencyGraph } from './model/dependency-graph.ts';
import { NEXTVAL, type Expression } from './model/expression.ts';
import type { Definitions } from './model/objects.ts';
import { FIRST_USER_OID } from './model/query.ts';
import type { RelationDefinition, TriggerDefinition } from './model/relations.ts';

/** Built-in volatile functions that change nothing. */
const HARMLESS = /^(?:random|random_normal|clock_timestamp|timeofday|gen_random_uuid|uuidv[47]|currval|lastval)$/;

/**
 * Finds the functions that may write, the relations whose use may call them, and each table's sequences. Returns
 * undefined if no statement in this database can use the fast path.
 */
export async function analyzeSideEffects(definitions: Definitions): Promise<SideEffects | undefined> {
  if (mayWriteAnywhere(definitions)) return undefined;
  const { functions, builtIns, relations, schemas } = definitions;
  const unbounded = new Set([...builtIns.relations, 'multimaster', 'pg_temp']);
  for (const [oid, { name }] of [...builtIns.functions, ...functions])
    if (mayWrite(definitions, oid)) unbounded.add(name);
  const writing = await findWritingRelations(definitions);
  const sequences = new Map<string, Set<number>>();
  const keyColumns = new Set<string>();
  await forEachPaced(relations, ([oid, relation]) => {
    const { name, schema } = relation;
    // The key word SET stands for a column that cannot be recognized in a statement.
    for (const column of keyColumnsOf(relation)) keyColumns.add(hasOneSpelling(column) ? column : 'set');
    if (writing.has(oid) && schemas.get(schema)?.name !== 'information_schema') unbounded.add(name);
    // A partition uses the sequence of its parent's identity column.
    const lineage = new Set([oid]);
    for (const member of lineage) {
      const { parents = [], sequences: used = [] } = relations.get(member) ?? {};
      for (const parent of parents) lineage.add(parent);
      for (const sequence of used) sequences.getOrInsert(name, new Set()).add(sequence);
    }
  });
  if (![...unbounded, ...sequences.keys()].every(hasOneSpelling)) return undefined;
  return {
    unbounded: [...unbounded],
    keyColumns: [...keyColumns].sort(),
    sequences: Array.from(sequences, ([table, oids]) => [table, [...oids].sort((a, b) => a - b)]),
  };
}

/** Returns the columns of a table's unique indexes. If one of them is generated, any column may change it. */
function keyColumnsOf({ columns, keys }: RelationDefinition): string[] {
  const inKeys = columns.filter(({ number }) => keys.some(({ numbers }) => numbers.includes(number)));
  return (inKeys.some(({ isGenerated }) => isGenerated) ? columns : inKeys).map(({ name }) => name);
}

/** Bits of pg_trigger.tgtype. */
const BEFORE_ROW = 0x03;
const UPDATE_OR_DELETE = 0x18;

/** Whether PostgreSQL locks a row before it fires the trigger, which may then skip the change. */
const locksRow = ({ type }: TriggerDefinition): boolean =>
  (type & BEFORE_ROW) === BEFORE_ROW && (type & UPDATE_OR_DELETE) !== 0;

function mayWrite({ functions, builtIns }: Definitions, oid: number): boolean {
  const builtIn = builtIns.functions.get(oid);
  const own = functions.get(oid);
  // Advisory locks and notifications change no data. The proxy's pg_notify() only writes a logical message.
  const { schema, name = '' } = builtIn ?? own ?? {};
  const isAdvisory = builtIn !== undefined && /^pg_(?:try_)?advisory_/.test(name);
  if (schema === 'pg_catalog' && (name === 'pg_notify' || isAdvisory)) return false;
  // The XML export functions are declared stable, but they read views, which can call any function.
  if (builtIn !== undefined)
    return (builtIn.isVolatile || builtIn.name.includes('_to_xml')) && !HARMLESS.test(builtIn.name);
  // A function that the model lacks, such as a temporary function, may do anything. OID 0 is no function.
  if (own === undefined) return oid !== 0;
  // Regardless of its declared volatility, a user-defined function may call a function that writes.
  return !own.isCompiled || own.support.length > 0 || (own.mayWrite && !own.isInHarmlessLibrary);
}

/** Whether an expression may write. In a column's default, nextval() of a known sequence does not count. */
function callsWriter(definitions: Definitions, expression: Expression | undefined, isColumnDefault = false): boolean {
  if (expression === undefined) return false;
  if (!isColumnDefault && expression.functions.includes(NEXTVAL)) return true;
  return expression.calls.some((oid) => mayWrite(definitions, oid));
}

/** Whether code that any statement may run, such as a domain's constraint or a cast, may write. */
function mayWriteAnywhere(definitions: Definitions): boolean {
  const { operators, casts, support } = definitions.implicitCalls;
  const ofTypes = [...definitions.types.values()].flatMap((type) => [type.default, type.checks]);
  return (
    ofTypes.some((expression) => callsWriter(definitions, expression)) ||
    [...operators, ...casts].some((one) => mayWrite(definitions, one.function)) ||
    support.some((oid) => oid >= FIRST_USER_OID && definitions.functions.get(oid)?.isCompiled !== true)
  );
}

/** Returns the relations whose use may run code that writes or locks, also through inheritance or a foreign key. */
async function findWritingRelations(definitions: Definitions): Promise<Set<number>> {
  const writing: number[] = [];
  const graph = new DependencyGraph<number>();
  await forEachPaced(definitions.relations, ([oid, relation]) => {
    if (runsWriter(definitions, relation) || relation.triggers.some(locksRow)) writing.push(oid);
    for (const parent of relation.parents) {
      graph.add(parent, oid);
      graph.add(oid, parent);
    }
    for (const { parent, onUpdate, onDelete } of relation.foreignKeys) {
      // The actions are d for SET DEFAULT, c for CASCADE and n for SET NULL.
      if (onUpdate === 'd' || onDelete === 'd') writing.push(parent);
      if (/[cn]/.test(onUpdate + onDelete)) graph.add(parent, oid);
    }
  });
  return await graph.reaching(writing);
}

function runsWriter(definitions: Definitions, relation: RelationDefinition): boolean {
  const { kind, rules, hasRowSecurity, onWrite, partitionKey, triggers, columns, sequences } = relation;
  if (['v', 'm', 'f'].includes(kind) || rules !== undefined || hasRowSecurity) return true;
  const isHarmless = (oid: number): boolean => {
    const routine = definitions.functions.get(oid);
    return routine?.schema === 'multimaster' && ['on_bypass', 'on_inexact', 'on_lossy'].includes(routine.name);
  };
  return (
    triggers.some((trigger) => trigger.function >= FIRST_USER_OID && !isHarmless(trigger.function)) ||
    [onWrite, partitionKey, ...triggers.map(({ expression }) => expression)].some((one) =>
      callsWriter(definitions, one),
    ) ||
    columns.some(({ expression }) => callsWriter(definitions, expression, true)) ||
    // The probe cannot detect the use of a cached sequence value, because no statistics counter shows it.
    sequences.some((oid) => definitions.relations.get(oid)?.cachesValues !== false)
  );
}
