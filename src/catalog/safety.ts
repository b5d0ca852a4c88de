import type { ClientBase } from 'pg';
import { mayDeriveKeyFromOid, mentionsLocks, releasesWhatItTakes, wordsOf, type HiddenLocks } from '../sql/advisory.ts';
import { migrates, type Routine } from '../sql/lock-modes.ts';
import type { DefersTriggers, SessionDependence } from '../sql/names.ts';
import { MAY_WRITE } from './compiled-functions.ts';
import { CatalogQueryCache } from './query-cache.ts';
import { CALLED_NAMES, DEFERRED_TEMPORARY_TRIGGERS, DEFERS_TRIGGERS, NOT_BUILT_IN } from './sql/fragments.ts';
import { isUnsafeBuiltin } from './unsafe-functions.ts';

/**
 * The names in one database that are unsafe: a statement that uses such a name may have side effects, and so is not
 * treated as a plain read. Built-in functions are not listed; see `isUnsafeBuiltin`.
 *
 * Names are unqualified, and spelled as in the catalog. A name is unsafe if it is unsafe in any schema, because the
 * proxy does not know how a session resolves it.
 */
export interface FunctionSafety {
  /** User-defined functions with an overload that is volatile, or whose body names an unsafe function. */
  readonly volatileNames: ReadonlySet<string>;
  /** User-defined operators that are implemented by a function of `volatileNames` or by an unsafe built-in. */
  readonly volatileOperators: ReadonlySet<string>;
  /** Types whose casts or domain constraints call an unsafe function. */
  readonly volatileTypes: ReadonlySet<string>;
  /** Views, and tables with row security, that call an unsafe function when read, directly or through other views. */
  readonly taintedRelations: ReadonlySet<string>;
  /** The functions and relations that may take advisory locks, according to the names in their definitions. */
  readonly hiddenAdvisory: HiddenLocks;
  /** The routines that lock a table against writers, so that a call is treated as a migration. */
  readonly migrating: readonly Routine[];
  /** Whether the definition of any function, rule or view appears to lock rows or tables. */
  readonly hidesLocks: boolean;
  /** The session state that expressions such as checks and generated columns may read when a row is written. */
  readonly dependsOnSession: SessionDependence | undefined;
  readonly defersTriggers: DefersTriggers;
}

interface FunctionRow {
  readonly oid: number;
  readonly name: string;
  readonly volatile: boolean;
  /** The source to search for names of other functions. Null if the function is volatile or written in C. */
  readonly body: string | null;
}

/**
 * The first OID of user-defined objects. The queries skip lower OIDs: built-in objects need no analysis, and reading
 * them would take most of the queries' time.
 */
const FIRST_USER_OID = 16_384;

/** Lists the user-defined functions. An aggregate is volatile if one of its user-defined support functions is. */
const FUNCTIONS = `
SELECT p.oid::int8::float8 AS oid, p.proname AS name,
  CASE WHEN p.prokind = 'a' THEN EXISTS (
    SELECT FROM pg_catalog.pg_aggregate a JOIN pg_catalog.pg_proc f
      ON f.oid IN (a.aggtransfn, a.aggfinalfn, a.aggcombinefn, a.aggserialfn, a.aggdeserialfn, a.aggmtransfn,
        a.aggminvtransfn, a.aggmfinalfn)
    WHERE a.aggfnoid = p.oid AND f.provolatile = 'v' AND f.oid >= 16384
  ) ELSE ${MAY_WRITE} END AS volatile,
  CASE WHEN p.provolatile <> 'v' AND l.lanname NOT IN ('c', 'internal') THEN
    pg_catalog.concat(${CALLED_NAMES}, ' ', p.prosrc) END AS body
FROM pg_catalog.pg_proc p
JOIN pg_catalog.pg_namespace n ON n.oid = p.pronamespace
JOIN pg_catalog.pg_language l ON l.oid = p.prolang
WHERE p.oid >= ${FIRST_USER_OID} AND (${NOT_BUILT_IN} OR l.lanname = 'c')`;

/** Lists the functions, operators and relations that each view, policy, domain, cast and operator refers to. */
const CALLS = `
WITH expression (source, owner, content) AS (
  SELECT 'relation', r.ev_class, r.ev_action::text FROM pg_catalog.pg_rewrite r
    JOIN pg_catalog.pg_class c ON c.oid = r.ev_class JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
    WHERE r.ev_type = '1' AND c.relkind = 'v' AND ${NOT_BUILT_IN}
  UNION ALL
  SELECT 'relation', p.polrelid, pg_catalog.concat(p.polqual::text, p.polwithcheck::text) FROM pg_catalog.pg_policy p
  UNION ALL
  SELECT 'type', k.contypid, k.conbin::text FROM pg_catalog.pg_constraint k
  WHERE k.contypid <> 0 AND k.conbin IS NOT NULL
)
SELECT DISTINCT e.source, e.owner::int8::float8 AS owner, m[1] AS kind, m[2]::int8::float8 AS oid
FROM expression e,
  pg_catalog.regexp_matches(e.content, ':(funcid|opfuncid|aggfnoid|winfnoid|opno|relid) (\\d+)', 'g') m
WHERE m[2] <> '0'
UNION ALL
SELECT 'type', t.oid::int8::float8, 'funcid', c.castfunc::int8::float8
FROM pg_catalog.pg_cast c, pg_catalog.pg_type t
WHERE c.castfunc >= 16384 AND t.oid IN (c.castsource, c.casttarget) AND t.oid >= 16384
UNION ALL
SELECT 'operator', o.oid::int8::float8, 'funcid', o.oprcode::oid::int8::float8
FROM pg_catalog.pg_operator o JOIN pg_catalog.pg_namespace n ON n.oid = o.oprnamespace WHERE ${NOT_BUILT_IN}`;

/**
 * Whether any function, rule or view may lock rows or tables. Function bodies are searched for the key words, which
 * also finds dynamic SQL; a false match costs only time. In a stored tree, a locking clause appears as rowMarks
 * (RowMarkClause in parsenodes.h). The locks of foreign key checks do not appear there.
 */
const HIDES_LOCKS = `
SELECT EXISTS (
  SELECT FROM pg_catalog.pg_proc p JOIN pg_catalog.pg_namespace n ON n.oid = p.pronamespace
  WHERE p.oid >= ${FIRST_USER_OID} AND ${NOT_BUILT_IN}
    AND (p.prosrc OPERATOR(pg_catalog.~*) '\\mfor\\s+(update|share|no\\s+key|key\\s+share)\\M|\\mlock\\M'
    OR p.prosqlbody::text OPERATOR(pg_catalog.~) ':rowMarks \\(')
) OR EXISTS (
  SELECT FROM pg_catalog.pg_rewrite r
  JOIN pg_catalog.pg_class c ON c.oid = r.ev_class JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
  WHERE r.oid >= ${FIRST_USER_OID} AND ${NOT_BUILT_IN} AND r.ev_action::text OPERATOR(pg_catalog.~) ':rowMarks \\('
) AS hides`;

interface CallRow {
  readonly source: 'relation' | 'type' | 'operator';
  readonly owner: number;
  readonly kind: 'funcid' | 'opfuncid' | 'aggfnoid' | 'winfnoid' | 'opno' | 'relid';
  readonly oid: number;
}

/** Analyzes the definitions of the database's functions and views. Must be repeated after a schema change. */
export async function loadSafety(client: ClientBase, cache = new CatalogQueryCache(client)): Promise<FunctionSafety> {
  await cache.refresh();
  const functions = await cache.query<FunctionRow>(FUNCTIONS, 'functions', 'callers');
  const volatileNames = findUnsafeNames(functions);
  const calls = await cache.query<CallRow>(CALLS, 'callers');
  const called = await loadCalled(client, calls);
  const tainted = findTaintedObjects(calls, unsafeFunctions(functions, volatileNames, called));
  return {
    volatileNames,
    volatileOperators: await namesOf(client, tainted, 'operator'),
    volatileTypes: await namesOf(client, tainted, 'type'),
    taintedRelations: await namesOf(client, tainted, 'relation'),
    hiddenAdvisory: await loadHiddenAdvisory(client, cache, calls, called),
    migrating: (await cache.query<Routine>(LOCKING_FUNCTIONS, 'functions')).filter(migrates),
    hidesLocks: (await cache.query<{ hides: boolean }>(HIDES_LOCKS, 'functions', 'callers'))[0].hides,
    dependsOnSession: await cache.sessionDependence(),
    defersTriggers: await loadDefersTriggers(client),
  };
}

interface CalledFunction {
  readonly oid: number;
  readonly name: string;
  /** Whether the function is in pg_catalog. A test of the OID would miss the proxy's wrappers of built-ins. */
  readonly isBuiltIn: boolean;
}

const FUNCTIONS_BY_OID = `
SELECT oid::int8::float8 AS oid, proname AS name, pronamespace = 'pg_catalog'::pg_catalog.regnamespace AS "isBuiltIn"
FROM pg_catalog.pg_proc WHERE oid = ANY ($1::oid[])`;

async function loadCalled(client: ClientBase, calls: readonly CallRow[]): Promise<CalledFunction[]> {
  const oids = new Set(calls.filter(({ kind }) => kind !== 'relid' && kind !== 'opno').map(({ oid }) => oid));
  return oids.size === 0 ? [] : (await client.query<CalledFunction>(FUNCTIONS_BY_OID, [[...oids]])).rows;
}

async function loadDefersTriggers(client: ClientBase): Promise<DefersTriggers> {
  const text = `SELECT EXISTS (${DEFERRED_TEMPORARY_TRIGGERS}) AS makes_temporary WHERE ${DEFERS_TRIGGERS}`;
  const found = (await client.query<{ makes_temporary: boolean }>({ name: 'defers triggers', text })).rows.at(0);
  return found?.makes_temporary === true ? 'makes temporary' : found !== undefined;
}

const LOCKING_FUNCTIONS = `
SELECT p.proname AS name,
  pg_catalog.concat(${CALLED_NAMES}, ' ', p.prosrc) AS body
FROM pg_catalog.pg_proc p
JOIN pg_catalog.pg_namespace n ON n.oid = p.pronamespace
JOIN pg_catalog.pg_language l ON l.oid = p.prolang
WHERE l.lanname NOT IN ('c', 'internal') AND p.prokind <> 'a' AND ${NOT_BUILT_IN}`;

/**
 * Lists the functions that can run without being named in a statement, such as trigger functions. A function qualifies
 * if any object other than a function or a view depends on it.
 */
const IMPLICITLY_CALLED = `
SELECT DISTINCT p.proname AS name FROM pg_catalog.pg_depend d JOIN pg_catalog.pg_proc p ON p.oid = d.refobjid
WHERE d.refclassid = 'pg_catalog.pg_proc'::pg_catalog.regclass
  AND d.classid <> 'pg_catalog.pg_proc'::pg_catalog.regclass
  AND d.deptype IN ('n', 'a') AND NOT EXISTS (
    SELECT FROM pg_catalog.pg_rewrite r WHERE d.classid = 'pg_catalog.pg_rewrite'::pg_catalog.regclass
      AND r.oid = d.objid AND r.ev_type = '1'
  )`;

/** Finds the functions that call an advisory lock function, directly or indirectly, and the views that use them. */
async function loadHiddenAdvisory(
  client: ClientBase,
  cache: CatalogQueryCache,
  calls: readonly CallRow[],
  called: readonly CalledFunction[],
): Promise<HiddenLocks> {
  const rows = await cache.query<Routine>(LOCKING_FUNCTIONS, 'functions');
  const functions = findAdvisoryLockCallers(rows);
  const bodies = bodiesWithCallees(rows, functions);
  const namesWhere = (which: (body: string) => boolean): Set<string> =>
    new Set([...bodies].filter(([, body]) => which(body)).map(([name]) => name));
  const locking = called.filter(({ name }) => mentionsLocks(name) || functions.has(name));
  const tainted = findTaintedObjects(calls, new Set(locking.map(({ oid }) => `function ${oid}`)));
  return {
    functions,
    relations: await namesOf(client, tainted, 'relation'),
    releasing: namesWhere(releasesWhatItTakes),
    byOid: namesWhere(mayDeriveKeyFromOid),
    fires:
      functions.size > 0 &&
      (await client.query<{ name: string }>(IMPLICITLY_CALLED)).rows.some(({ name }) => functions.has(name)),
  };
}

const CATALOGS = {
  operator: ['pg_operator', 'oprname'],
  type: ['pg_type', 'typname'],
  relation: ['pg_class', 'relname'],
} as const;

async function namesOf(
  client: ClientBase,
  owners: ReadonlySet<string>,
  source: CallRow['source'],
): Promise<Set<string>> {
  const [catalog, column] = CATALOGS[source];
  const oids = [...owners].filter((owner) => owner.startsWith(`${source} `)).map((owner) => owner.split(' ')[1]);
  if (oids.length === 0) return new Set();
  const { rows } = await client.query<{ name: string }>(
    `SELECT DISTINCT ${column} AS name FROM pg_catalog.${catalog} WHERE oid = ANY ($1::oid[])`,
    [oids],
  );
  return new Set(rows.map(({ name }) => name));
}

/** Returns the functions whose bodies name an advisory lock function, directly or through other functions. */
function findAdvisoryLockCallers(bodies: readonly { readonly name: string; readonly body: string }[]): Set<string> {
  const found = new Set<string>();
  if (!bodies.some(({ body }) => mentionsLocks(body))) return found;
  const words = bodies.map(({ name, body }) => ({ name, locks: mentionsLocks(body), words: new Set(wordsOf(body)) }));
  for (let before = -1; before !== found.size;) {
    before = found.size;
    for (const { name, locks, words: used } of words)
      if (locks || [...used].some((word) => found.has(word))) found.add(name);
  }
  return found;
}

/**
 * Maps each function in `names` to its body plus the bodies of its direct and indirect callees. Only callees that are
 * themselves in `names` are followed.
 */
function bodiesWithCallees(
  rows: readonly { readonly name: string; readonly body: string }[],
  names: ReadonlySet<string>,
): Map<string, string> {
  const own = new Map<string, string>();
  for (const { name, body } of rows) if (names.has(name)) own.set(name, `${own.get(name) ?? ''} ${body}`);
  const whole = (name: string): string => {
    const seen = new Set([name]);
    for (const one of seen) for (const word of wordsOf(own.get(one) ?? '')) if (own.has(word)) seen.add(word);
    return [...seen].map((one) => own.get(one)).join(' ');
  };
  return new Map([...own.keys()].map((name) => [name, whole(name)]));
}

/**
 * Returns the names of the unsafe functions. A stable or immutable function can call a volatile function, because
 * PostgreSQL makes only the function's own statements read-only. A function is therefore also unsafe if its body names
 * an unsafe function or uses EXECUTE.
 */
function findUnsafeNames(functions: readonly FunctionRow[]): Set<string> {
  const names = new Set(functions.filter(({ volatile }) => volatile).map(({ name }) => name));
  const words = functions
    .filter(({ volatile, body }) => !volatile && body !== null)
    .map(({ name, body }) => ({ name, words: new Set(wordsOf(body!)) }));
  for (let before = -1; before !== names.size;) {
    before = names.size;
    for (const { name, words: used } of words) {
      if (names.has(name)) continue;
      if ([...used].some((word) => names.has(word) || isUnsafeBuiltin(word) || word === 'execute')) names.add(name);
    }
  }
  return names;
}

/** Returns a key such as `function 16400` for each unsafe function, user-defined or built-in. */
function unsafeFunctions(
  functions: readonly FunctionRow[],
  volatileNames: ReadonlySet<string>,
  called: readonly CalledFunction[],
): Set<string> {
  const userDefined = functions.filter(({ name }) => volatileNames.has(name));
  const builtIn = called.filter(({ name, isBuiltIn }) => isBuiltIn && isUnsafeBuiltin(name));
  return new Set([...userDefined, ...builtIn].map(({ oid }) => `function ${oid}`));
}

/**
 * Returns the relations, operators and types that call an unsafe function, directly or through a view or an operator.
 * Each is a key such as `relation 16400`.
 */
function findTaintedObjects(calls: readonly CallRow[], unsafe: ReadonlySet<string>): Set<string> {
  const tainted = new Set<string>();
  for (let before = -1; before !== tainted.size;) {
    before = tainted.size;
    for (const { source, owner, kind, oid } of calls) {
      const hit =
        kind === 'relid'
          ? tainted.has(`relation ${oid}`)
          : kind === 'opno'
            ? tainted.has(`operator ${oid}`)
            : unsafe.has(`function ${oid}`);
      if (hit) tainted.add(`${source} ${owner}`);
    }
  }
  return tainted;
}
