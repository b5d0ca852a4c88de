import type { ClientBase } from 'pg';
import { forEachPaced } from '../runtime/pace.ts';
import { mentionsLocks, type HiddenLocks } from '../sql/advisory-locks/advisory.ts';
import { migrates, type Routine } from '../sql/schema/lock-modes.ts';
import type { DefersTriggers, SessionDependence } from '../sql/names.ts';
import { DependencyGraph } from './model/dependency-graph.ts';
import type { Expression } from './model/expression.ts';
import { NameGraph, type Caller } from './model/name-graph.ts';
import { functionOf, isUserDefined } from './model/objects.ts';
import type { Definitions, FunctionDefinition, FunctionSummary } from './model/objects.ts';
import { FIRST_USER_OID, OidQuery } from './model/query.ts';
import type { RelationDefinition } from './model/relations.ts';
import { findReadOnlyWriters } from './read-only-writers.ts';
import { readingTest } from './reading-functions.ts';
import { DEFERRED_TEMPORARY_TRIGGERS, ROW_EXPRESSIONS } from './sql/fragments.ts';
import { isUnsafeBuiltin, READS_POSITION } from './unsafe-functions.ts';
import type { SequenceNames } from '../sql/sequences/last-value.ts';
import type { StoredXids } from '../sql/stored-xids.ts';
import { findStoredXids, storesXids, XID_RELATIONS } from './model/stored-xids.ts';
import type { ReadOnlyWriters } from '../sql/read-only-writes.ts';
import type { SchemaEffects } from '../sql/session-effects.ts';

/**
 * The names in one database that are unsafe: a statement that uses such a name may have side effects, and so is not
 * treated as a plain read. Built-in functions are not listed; see `isUnsafeBuiltin`.
 *
 * Names are unqualified, and spelled as in the catalog. A name is unsafe if it is unsafe in any schema, because the
 * proxy does not know how a session resolves it.
 */
export interface FunctionSafety {
  /** User-defined functions with an overload that may write, or whose body names an unsafe function. */
  readonly volatileNames: ReadonlySet<string>;
  /** User-defined operators that are implemented by a function of `volatileNames` or by an unsafe built-in. */
  readonly volatileOperators: ReadonlySet<string>;
  /** Types whose casts or domain constraints call an unsafe function. */
  readonly volatileTypes: ReadonlySet<string>;
  /** Views, and tables with row security, that lock rows or call an unsafe function when read, also indirectly. */
  readonly taintedRelations: ReadonlySet<string>;
  readonly readOnlyWriters: ReadOnlyWriters;
  /** The functions and relations that may take advisory locks, according to the names in their definitions. */
  readonly hiddenAdvisory: HiddenLocks;
  /** The routines that lock a table against writers, so that a call is treated as a migration. */
  readonly migrating: readonly Routine[];
  /** The session state that expressions such as checks and generated columns may read when a row is written. */
  readonly dependsOnSession?: SessionDependence | undefined;
  readonly defersTriggers: DefersTriggers;
  readonly hasEventTriggers?: boolean;
  readonly sequenceNames?: SequenceNames | undefined;
  readonly storedXids?: StoredXids;
  readonly sessionEffects?: SchemaEffects;
}

const hasDeferrableTrigger = ({ triggers }: RelationDefinition): boolean =>
  triggers.some(({ isDeferrable, isInternal }) => isDeferrable && !isInternal);

/** Whether `analyzeSafety` depends on a relation. It does not depend on most tables. */
export const affectsSafety = (relation: RelationDefinition): boolean =>
  relation.onRead !== undefined ||
  relation.rules !== undefined ||
  hasDeferrableTrigger(relation) ||
  storesXids(relation);

const SAFETY_RELATIONS = `
SELECT ev_class AS oid FROM pg_catalog.pg_rewrite UNION SELECT polrelid FROM pg_catalog.pg_policy
UNION SELECT tgrelid FROM pg_catalog.pg_trigger WHERE tgdeferrable AND NOT tgisinternal
UNION ${XID_RELATIONS}
UNION SELECT e.relation FROM (${ROW_EXPRESSIONS}) e`;

/** Lists the relations for which `affectsSafety` is true, and those whose expressions may depend on the session. */
export async function listSafetyRelations(client: ClientBase): Promise<number[]> {
  const { rows } = await client.query<{ oid: number }>(SAFETY_RELATIONS);
  return rows.map(({ oid }) => oid).filter((oid) => oid >= FIRST_USER_OID);
}

/**
 * Analyzes the database's functions and views. The result lacks `dependsOnSession`, `hiddenAdvisory.fires` and
 * `readOnlyWriters.areImplicit`, which any table can affect.
 */
export async function analyzeSafety(client: ClientBase, definitions: Definitions): Promise<FunctionSafety> {
  const relations = [...definitions.relations].filter(([, relation]) => affectsSafety(relation));
  const graph = await NameGraph.of(
    definitions,
    relations.map(([, relation]) => relation),
  );
  const writers = await findReadOnlyWriters(client, definitions, graph);
  const users = await ObjectUsers.of(definitions, relations);
  const volatileNames = (await graph.reaching(unsafeTest(definitions))).functions.union(writers.functions);
  const showsPosition = (oid: number): boolean =>
    oid === definitions.builtIns.sequencesView || definitions.relations.get(oid)?.kind === 'S';
  const tainted = await users.find(
    ({ name, schema }, own) =>
      // The test is by schema, because a test of the OID would miss the proxy's wrappers of built-in functions.
      (schema === 'pg_catalog' && isUnsafeBuiltin(name)) ||
      READS_POSITION.has(name) ||
      (own !== undefined && isUserDefined(own) && volatileNames.has(name)),
    relations
      .filter(([, { onRead }]) => onRead?.locksRows === true || onRead?.relations.some(showsPosition))
      .map(([oid]) => oid),
  );
  const deferring = relations.filter(([, relation]) => hasDeferrableTrigger(relation)).map(([oid]) => oid);
  return {
    volatileNames,
    volatileOperators: tainted.operator,
    volatileTypes: tainted.type,
    taintedRelations: tainted.relation.union(writers.relations),
    readOnlyWriters: { names: writers.functions.union(writers.relations), areImplicit: false },
    hiddenAdvisory: await findHiddenAdvisory(graph, users),
    migrating: await findMigrating(definitions, graph),
    hasEventTriggers: definitions.implicitCalls.eventTriggers.some((oid) => {
      const called = definitions.functions.get(oid);
      return called !== undefined && isUserDefined(called);
    }),
    storedXids: await findStoredXids(client, definitions),
    defersTriggers:
      (await DEFERS_TEMPORARY.run(client, deferring)).length > 0 ? 'makes temporary' : deferring.length > 0,
  };
}

const DEFERS_TEMPORARY = new OidQuery(
  'deferred temporary triggers',
  `${DEFERRED_TEMPORARY_TRIGGERS} AND t.tgrelid = ANY ($1)`,
);

type Relations = readonly (readonly [oid: number, relation: RelationDefinition])[];

const isInUserSchema = ({ schemas }: Definitions, { schema }: { readonly schema: number }): boolean =>
  schemas.get(schema)?.isSystem !== true;

/** A function that reads a position does not write, but it needs the turn at the sequence as if it did. */
const UNSAFE_WORDS = new Set(['execute', 'last_value', 'is_called', ...READS_POSITION]);

/**
 * Returns a test of whether an object is unsafe regardless of the user-defined objects that it uses. A stable or
 * immutable function can call a volatile function, because PostgreSQL makes only the function's own statements
 * read-only. A function is therefore also unsafe if its body names an unsafe function or uses EXECUTE.
 */
function unsafeTest(definitions: Definitions): (caller: Caller) => boolean {
  const onlyReads = readingTest(definitions);
  return ({ routine, words, locksRows }) => {
    if (routine !== undefined && routine.support.length > 0)
      return routine.support.some((oid) => definitions.functions.get(oid)?.isVolatile);
    if (locksRows || (routine?.mayWrite === true && !onlyReads(routine))) return true;
    return words.some((word) => UNSAFE_WORDS.has(word) || isUnsafeBuiltin(word));
  };
}

async function findMigrating(definitions: Definitions, { callers }: NameGraph): Promise<Routine[]> {
  const found: Routine[] = [];
  await forEachPaced(callers, ({ name, routine }) => {
    if (routine?.isCompiled !== false) return;
    const called = routine.body?.functions.map((oid) => functionOf(definitions, oid)?.name ?? '') ?? [];
    const body = `${called.join(' ')} ${routine.source}`;
    if (migrates({ name, body })) found.push({ name, body });
  });
  return found;
}

/** Finds the functions that call an advisory lock function, directly or indirectly, and the views that use them. */
async function findHiddenAdvisory(graph: NameGraph, users: ObjectUsers): Promise<HiddenLocks> {
  // A function in the language `internal` can be another name for an advisory lock function.
  const { functions } = await graph.reaching(
    ({ routine, words }) => routine?.facts.mentionsLocks === true || words.some(mentionsLocks),
  );
  const { relation: relations } = await users.find(({ name }) => mentionsLocks(name) || functions.has(name));
  return { functions, relations, fires: false };
}

/**
 * Returns a row if one of the given functions can run without being named in a statement, as a trigger function does. A
 * function qualifies if any object other than a function or a view depends on it.
 */
const IMPLICITLY_CALLED = new OidQuery(
  'implicitly called',
  `SELECT FROM pg_catalog.pg_depend d
  WHERE d.refclassid = 'pg_catalog.pg_proc'::pg_catalog.regclass AND d.refobjid = ANY ($1)
    AND d.classid <> 'pg_catalog.pg_proc'::pg_catalog.regclass AND d.deptype IN ('n', 'a') AND NOT EXISTS (
      SELECT FROM pg_catalog.pg_rewrite r WHERE d.classid = 'pg_catalog.pg_rewrite'::pg_catalog.regclass
        AND r.oid = d.objid AND r.ev_type = '1' OFFSET 0)
  LIMIT 1`,
);

/** Updates `hiddenAdvisory.fires`. Returns `safety` itself if that field is already correct. */
export async function withImplicitLocks(
  client: ClientBase,
  { functions }: Definitions,
  safety: FunctionSafety,
): Promise<FunctionSafety> {
  const { hiddenAdvisory } = safety;
  if (hiddenAdvisory.functions.size === 0) return safety;
  const oids = [...functions].filter(([, { name }]) => hiddenAdvisory.functions.has(name)).map(([oid]) => oid);
  const fires = (await IMPLICITLY_CALLED.run(client, oids)).length > 0;
  return fires === hiddenAdvisory.fires ? safety : { ...safety, hiddenAdvisory: { ...hiddenAdvisory, fires } };
}

type UserKind = 'relation' | 'type' | 'operator';

/** The views, policies, domains, casts and operators that use each object. Keys look like `relation 16400`. */
class ObjectUsers {
  readonly #definitions: Definitions;
  readonly #graph = new DependencyGraph<string>();
  readonly #names = new Map<string, readonly [UserKind, string]>();
  readonly #called = new Set<number>();

  private constructor(definitions: Definitions) {
    this.#definitions = definitions;
  }

  static async of(definitions: Definitions, relations: Relations): Promise<ObjectUsers> {
    const users = new ObjectUsers(definitions);
    const { operators, casts } = definitions.implicitCalls;
    await forEachPaced(relations, ([oid, relation]) => {
      const isSkipped = relation.kind === 'm' || (relation.kind === 'v' && !isInUserSchema(definitions, relation));
      if (!isSkipped) users.#add('relation', oid, relation.name, relation.onRead);
    });
    await forEachPaced(definitions.types.values(), ({ name, checks }) => users.#add('type', name, name, checks));
    for (const cast of casts.filter((one) => one.function >= FIRST_USER_OID))
      for (const name of cast.types) users.#add('type', name, name, { functions: [cast.function] });
    for (const operator of operators.filter((one) => isInUserSchema(definitions, one)))
      users.#add('operator', operator.oid, operator.name, { functions: [operator.function] });
    return users;
  }

  /**
   * Returns the names of the objects that call a matching function or read one of `relations`, directly or through a
   * view or an operator. `own` is undefined for a built-in function.
   */
  async find(
    matches: (called: FunctionSummary, own: FunctionDefinition | undefined) => boolean,
    relations: readonly number[] = [],
  ): Promise<Record<UserKind, Set<string>>> {
    const { functions } = this.#definitions;
    const start = [...this.#called].flatMap((oid) => {
      const called = functionOf(this.#definitions, oid);
      // A function that the model lacks, such as a temporary function, may do anything. OID 0 is no function.
      return (called === undefined ? oid !== 0 : matches(called, functions.get(oid))) ? `function ${oid}` : [];
    });
    const found = { relation: new Set<string>(), type: new Set<string>(), operator: new Set<string>() };
    const reached = await this.#graph.reaching([...start, ...relations.map((oid) => `relation ${oid}`)]);
    for (const [key, [kind, name]] of this.#names) if (reached.has(key)) found[kind].add(name);
    return found;
  }

  #add(kind: UserKind, id: number | string, name: string, uses: Partial<Expression> = {}): void {
    const { functions = [], operators = [], relations = [] } = uses;
    const key = `${kind} ${id}`;
    this.#names.set(key, [kind, name]);
    for (const oid of functions) {
      this.#called.add(oid);
      this.#graph.add(key, `function ${oid}`);
    }
    for (const oid of operators) this.#graph.add(key, `operator ${oid}`);
    for (const oid of relations) this.#graph.add(key, `relation ${oid}`);
  }
}
