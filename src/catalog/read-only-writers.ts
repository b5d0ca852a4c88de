// READ ONLY does not prevent every write (docs/internals/features.md). This file finds the objects that may write all
// the same, for the two cases in which the probe would not see that: a statement that names no such object, and a
// cursor WITH HOLD, whose query runs after the probe.

import type { ClientBase } from 'pg';
import { isReadOnlyWrite, showsReadOnlyWrite, type ReadOnlyWriters } from '../sql/read-only-writes.ts';
import type { NameGraph } from './model/name-graph.ts';
import { functionOf, type Definitions } from './model/objects.ts';
import { OidQuery } from './model/query.ts';

const classOf = (catalog: string): string => `'pg_catalog.${catalog}'::pg_catalog.regclass`;

/** Matches an escaped name, and FETCH or MOVE, whose cursor can have any query. The FETCH clause of SELECT is omitted. */
const HIDES_CALLS = /\bu&"|\b(?:fetch|move)\b(?!\s+(?:first|next)\s+(?:\S+\s+)?rows?\s+(?:only|with)\b)/i;

/** The dynamic SQL of this extension runs no EXPLAIN. One of its functions is an implicit cast named `geometry`. */
const OF_POSTGIS_TOPOLOGY = new OidQuery<{ oid: number }>(
  'of postgis_topology',
  `SELECT d.objid AS oid FROM pg_catalog.pg_extension e JOIN pg_catalog.pg_depend d
    ON d.refclassid = ${classOf('pg_extension')} AND d.refobjid = e.oid AND d.deptype = 'e'
  WHERE e.extname = 'postgis_topology' AND d.classid = ${classOf('pg_proc')} AND d.objid = ANY ($1)`,
);

/** Returns the functions and relations that may write in a READ ONLY transaction. The body of a C function is unknown. */
export async function findReadOnlyWriters(
  client: ClientBase,
  { functions }: Definitions,
  graph: NameGraph,
): ReturnType<NameGraph['reaching']> {
  const candidates = [...functions].filter(([, { schema }]) => schema === 'topology').map(([oid]) => oid);
  const trusted = new Set((await OF_POSTGIS_TOPOLOGY.run(client, candidates)).map(({ oid }) => functions.get(oid)));
  return await graph.reaching(
    ({ routine, words }) =>
      !trusted.has(routine) && (words.some(showsReadOnlyWrite) || HIDES_CALLS.test(routine?.source ?? '')),
  );
}

/**
 * Returns a row if a read can call one of the given functions without naming it. The planner evaluates the immutable
 * calls in a table's constraints, indexes, partition key and statistics. An operator can be implied, as by IN or LIKE.
 */
const CALLED_BY_READS = new OidQuery(
  'called by reads',
  `SELECT FROM pg_catalog.pg_depend d JOIN pg_catalog.pg_proc p ON p.oid = d.refobjid
  WHERE d.refclassid = ${classOf('pg_proc')} AND d.refobjid = ANY ($1) AND CASE
    WHEN d.classid IN (${['pg_operator', 'pg_cast', 'pg_amproc'].map(classOf).join(', ')}) THEN true
    WHEN d.classid = ${classOf('pg_type')} THEN EXISTS (SELECT FROM pg_catalog.pg_range WHERE rngtypid = d.objid)
    WHEN d.classid = ${classOf('pg_constraint')} THEN p.provolatile = 'i'
      OR (SELECT contypid <> 0 FROM pg_catalog.pg_constraint WHERE oid = d.objid)
    WHEN d.classid IN (${classOf('pg_class')}, ${classOf('pg_statistic_ext')}) THEN p.provolatile = 'i' END
  LIMIT 1`,
);

/** Updates `areImplicit`, which any table can affect. Returns `writers` itself if that field is already correct. */
export async function withImplicitWriters(
  client: ClientBase,
  definitions: Definitions,
  writers: ReadOnlyWriters,
): Promise<ReadOnlyWriters> {
  const areImplicit = isCalledByDomain(definitions) || (await isCalledByReads(client, definitions, writers));
  return areImplicit === writers.areImplicit ? writers : { ...writers, areImplicit };
}

/** pg_depend has no rows for built-in functions. */
const isCalledByDomain = (definitions: Definitions): boolean =>
  definitions.types
    .values()
    .some(({ checks }) => checks?.functions.some((oid) => isReadOnlyWrite(functionOf(definitions, oid)?.name ?? '')));

async function isCalledByReads(
  client: ClientBase,
  { functions }: Definitions,
  { names }: ReadOnlyWriters,
): Promise<boolean> {
  if (names.size === 0) return false;
  const oids = [...functions].filter(([, { name, isCompiled }]) => names.has(name) && !isCompiled).map(([oid]) => oid);
  return (await CALLED_BY_READS.run(client, oids)).length > 0;
}
