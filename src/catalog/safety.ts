import type { ClientBase } from 'pg';
import { mayNameByOid, mentionsLocks, releasesWhatItTakes, wordsOf, type HiddenLocks } from '../sql/advisory.ts';
import { migrates, type Routine } from '../sql/lock-modes.ts';
import type { DefersTriggers, SessionDependence } from '../sql/names.ts';
import { MAY_WRITE } from './compiled-functions.ts';
import { RememberedAnswers } from './remembered-answers.ts';
import { CALLED, DEFERRED_MAKERS, DEFERS_TRIGGERS, NOT_BUILT_IN } from './sql/fragments.ts';
import { isUnsafeBuiltin } from './unsafe-functions.ts';

/**
 * Which names make a statement more than a read, in one database. Names are bare and as the catalog spells them: a name
 * is unsafe if it is so in any schema, since which schema a name resolves to is the session's secret. Built-in
 * functions are not listed: see isUnsafeBuiltin.
 */
export interface FunctionSafety {
  /** Functions outside pg_catalog of which some overload is volatile, or calls by name something that is. */
  readonly volatileNames: ReadonlySet<string>;
  /** Operators outside pg_catalog that such a function, or an unsafe built-in, stands behind. */
  readonly volatileOperators: ReadonlySet<string>;
  /** Types whose casts or domain checks run such a function. */
  readonly volatileTypes: ReadonlySet<string>;
  /** Views, and tables with row security, whose reading runs such a function, directly or through other views. */
  readonly taintedRelations: ReadonlySet<string>;
  /** Of all those, the ones that take advisory locks, or may: by name, as their bodies mention it. */
  readonly hiddenAdvisory: HiddenLocks;
  /** The routines whose calls are migrations. */
  readonly migrating: readonly Routine[];
  /** Some function, rule or view locks rows or tables, as far as its text tells. */
  readonly hidesLocks: boolean;
  /** What is computed with rows may depend on the session that writes them. */
  readonly dependsOnSession: SessionDependence | undefined;
  readonly defersTriggers: DefersTriggers;
}

interface FunctionRow {
  readonly oid: number;
  readonly name: string;
  readonly volatile: boolean;
  /** The text of a body that is not C, where names of other functions may stand. */
  readonly body: string | null;
}

/** What PostgreSQL itself has needs no look, and would take the longest. */
const FIRST_OF_USERS = 16_384;

/** An aggregate is as volatile as what it is made of. */
const FUNCTIONS = `
SELECT p.oid::int8::float8 AS oid, p.proname AS name,
  CASE WHEN p.prokind = 'a' THEN EXISTS (
    SELECT FROM pg_catalog.pg_aggregate a JOIN pg_catalog.pg_proc f
      ON f.oid IN (a.aggtransfn, a.aggfinalfn, a.aggcombinefn, a.aggserialfn, a.aggdeserialfn, a.aggmtransfn, a.aggminvtransfn, a.aggmfinalfn)
    WHERE a.aggfnoid = p.oid AND f.provolatile = 'v' AND f.oid >= 16384
  ) ELSE ${MAY_WRITE} END AS volatile,
  CASE WHEN p.provolatile <> 'v' AND l.lanname NOT IN ('c', 'internal') THEN
    pg_catalog.concat(${CALLED}, ' ', p.prosrc) END AS body
FROM pg_catalog.pg_proc p
JOIN pg_catalog.pg_namespace n ON n.oid = p.pronamespace
JOIN pg_catalog.pg_language l ON l.oid = p.prolang
WHERE p.oid >= ${FIRST_OF_USERS} AND (${NOT_BUILT_IN} OR l.lanname = 'c')`;

/** What expressions call, by the catalog that holds them. The kinds are resolved to functions below. */
const CALLS = `
WITH expression (source, owner, content) AS (
  SELECT 'relation', r.ev_class, r.ev_action::text FROM pg_catalog.pg_rewrite r
    JOIN pg_catalog.pg_class c ON c.oid = r.ev_class JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
    WHERE r.ev_type = '1' AND c.relkind = 'v' AND ${NOT_BUILT_IN}
  UNION ALL
  SELECT 'relation', p.polrelid, pg_catalog.concat(p.polqual::text, p.polwithcheck::text) FROM pg_catalog.pg_policy p
  UNION ALL
  SELECT 'type', k.contypid, k.conbin::text FROM pg_catalog.pg_constraint k WHERE k.contypid <> 0 AND k.conbin IS NOT NULL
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
 * Bodies are searched for the words: those of a dynamic statement stand there, too, and what stands there for something
 * else costs time only. In the tree of a rule or view, locking clauses are rowMarks; a foreign key's own are not
 * (RowMarkClause in parsenodes.h).
 */
const HIDES_LOCKS = `
SELECT EXISTS (
  SELECT FROM pg_catalog.pg_proc p JOIN pg_catalog.pg_namespace n ON n.oid = p.pronamespace
  WHERE p.oid >= ${FIRST_OF_USERS} AND ${NOT_BUILT_IN} AND (p.prosrc OPERATOR(pg_catalog.~*) '\\mfor\\s+(update|share|no\\s+key|key\\s+share)\\M|\\mlock\\M'
    OR p.prosqlbody::text OPERATOR(pg_catalog.~) ':rowMarks \\(')
) OR EXISTS (
  SELECT FROM pg_catalog.pg_rewrite r
  JOIN pg_catalog.pg_class c ON c.oid = r.ev_class JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
  WHERE r.oid >= ${FIRST_OF_USERS} AND ${NOT_BUILT_IN} AND r.ev_action::text OPERATOR(pg_catalog.~) ':rowMarks \\('
) AS hides`;

interface CallRow {
  readonly source: 'relation' | 'type' | 'operator';
  readonly owner: number;
  readonly kind: 'funcid' | 'opfuncid' | 'aggfnoid' | 'winfnoid' | 'opno' | 'relid';
  readonly oid: number;
}

/** Reads what the database's functions and views say about themselves. To be repeated after DDL. */
export async function loadSafety(client: ClientBase, known = new RememberedAnswers(client)): Promise<FunctionSafety> {
  await known.refresh();
  const functions = await known.ask<FunctionRow>(FUNCTIONS, 'functions', 'callers');
  const volatileNames = closeOverBodies(functions);
  const calls = await known.ask<CallRow>(CALLS, 'callers');
  const called = await loadCalled(client, calls);
  const tainted = closeOverViews(calls, unsafeFunctions(functions, volatileNames, called));
  return {
    volatileNames,
    volatileOperators: await namesOf(client, tainted, 'operator'),
    volatileTypes: await namesOf(client, tainted, 'type'),
    taintedRelations: await namesOf(client, tainted, 'relation'),
    hiddenAdvisory: await loadHiddenAdvisory(client, known, calls, called),
    migrating: (await known.ask<Routine>(LOCKING_FUNCTIONS, 'functions')).filter(migrates),
    hidesLocks: (await known.ask<{ hides: boolean }>(HIDES_LOCKS, 'functions', 'callers'))[0].hides,
    dependsOnSession: await known.sessionDependence(),
    defersTriggers: await loadDefersTriggers(client),
  };
}

interface CalledFunction {
  readonly oid: number;
  readonly name: string;
  /** Decided by its schema, because the proxy replaces some built-in functions. */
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
  const text = `SELECT EXISTS (${DEFERRED_MAKERS}) AS makes_temporary WHERE ${DEFERS_TRIGGERS}`;
  const found = (await client.query<{ makes_temporary: boolean }>({ name: 'defers triggers', text })).rows.at(0);
  return found?.makes_temporary === true ? 'makes temporary' : found !== undefined;
}

const LOCKING_FUNCTIONS = `
SELECT p.proname AS name,
  pg_catalog.concat(${CALLED}, ' ', p.prosrc) AS body
FROM pg_catalog.pg_proc p
JOIN pg_catalog.pg_namespace n ON n.oid = p.pronamespace
JOIN pg_catalog.pg_language l ON l.oid = p.prolang
WHERE l.lanname NOT IN ('c', 'internal') AND p.prokind <> 'a' AND ${NOT_BUILT_IN}`;

/**
 * Functions that run without being named by a statement: those that anything but another function or a view depends on.
 */
const FIRED = `
SELECT DISTINCT p.proname AS name FROM pg_catalog.pg_depend d JOIN pg_catalog.pg_proc p ON p.oid = d.refobjid
WHERE d.refclassid = 'pg_catalog.pg_proc'::pg_catalog.regclass AND d.classid <> 'pg_catalog.pg_proc'::pg_catalog.regclass
  AND d.deptype IN ('n', 'a') AND NOT EXISTS (
    SELECT FROM pg_catalog.pg_rewrite r WHERE d.classid = 'pg_catalog.pg_rewrite'::pg_catalog.regclass AND r.oid = d.objid AND r.ev_type = '1'
  )`;

/** Functions that call one of PostgreSQL's for advisory locks, or one another that does, and views over them. */
async function loadHiddenAdvisory(
  client: ClientBase,
  known: RememberedAnswers,
  calls: readonly CallRow[],
  called: readonly CalledFunction[],
): Promise<HiddenLocks> {
  const rows = await known.ask<Routine>(LOCKING_FUNCTIONS, 'functions');
  const functions = closeOverNames(rows);
  const bodies = wholeBodies(rows, functions);
  const those = (which: (body: string) => boolean): Set<string> =>
    new Set([...bodies].filter(([, body]) => which(body)).map(([name]) => name));
  const locking = called.filter(({ name }) => mentionsLocks(name) || functions.has(name));
  const tainted = closeOverViews(calls, new Set(locking.map(({ oid }) => `function ${oid}`)));
  return {
    functions,
    relations: await namesOf(client, tainted, 'relation'),
    releasing: those(releasesWhatItTakes),
    byOid: those(mayNameByOid),
    fires:
      functions.size > 0 && (await client.query<{ name: string }>(FIRED)).rows.some(({ name }) => functions.has(name)),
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

/** Names of what mentions a lock function, one of `names`, or another of these. */
function closeOverNames(bodies: readonly { readonly name: string; readonly body: string }[]): Set<string> {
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

/** The bodies of these functions, with those of the others among them that they call. */
function wholeBodies(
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
 * A function that is declared stable or immutable may all the same call one that is not: PostgreSQL keeps only its own
 * statements from writing. So a name in a body taints it, and so does dynamic SQL.
 */
function closeOverBodies(functions: readonly FunctionRow[]): Set<string> {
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

/** The object ids of functions that are unsafe, and of built-in operators in front of unsafe ones. */
function unsafeFunctions(
  functions: readonly FunctionRow[],
  volatileNames: ReadonlySet<string>,
  called: readonly CalledFunction[],
): Set<string> {
  const ofUsers = functions.filter(({ name }) => volatileNames.has(name));
  const builtIn = called.filter(({ name, isBuiltIn }) => isBuiltIn && isUnsafeBuiltin(name));
  return new Set([...ofUsers, ...builtIn].map(({ oid }) => `function ${oid}`));
}

/** `relation 16400`, `operator …`, `type …`: whatever calls an unsafe function, or a tainted view or operator. */
function closeOverViews(calls: readonly CallRow[], unsafe: ReadonlySet<string>): Set<string> {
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
