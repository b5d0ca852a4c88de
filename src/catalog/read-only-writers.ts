// READ ONLY does not prevent every write (docs/internals/features.md). This file finds the objects that may write all
// the same, for the two cases in which the probe would not see that: a statement that names no such object, and a
// cursor WITH HOLD, whose query runs after the probe.

import type { ClientBase } from 'pg';
import { forEachPaced } from '../runtime/pace.ts';
import { isReadOnlyWrite, showsReadOnlyWrite, type ReadOnlyWriters } from '../sql/read-only-writes.ts';
import { DependencyGraph } from './model/dependency-graph.ts';
import type { Expression } from './model/expression.ts';
import { functionOf, isUserDefined, type Definitions } from './model/objects.ts';
import { OidQuery } from './model/query.ts';
import type { RelationDefinition } from './model/relations.ts';

/** The dynamic SQL of this extension runs no EXPLAIN. One of its functions is an implicit cast. */
const POSTGIS_TOPOLOGY = 'topology';

/**
 * Returns `ReadOnlyWriters.names`. `relations` must include the views and the tables with policies. An object counts as
 * used if a body contains its name. The body of a function in C is unknown.
 */
export async function findReadOnlyWriters(
  definitions: Definitions,
  relations: readonly RelationDefinition[],
): Promise<Set<string>> {
  const functions = [...definitions.functions.values()].filter(isUserDefined);
  const read = relations.filter(({ kind, onRead }) => kind !== 'm' && onRead !== undefined);
  const names = new Set([...functions, ...read].map(({ name }) => name));
  const nameOf = (oid: number): string => functionOf(definitions, oid)?.name ?? '';
  const namesIn = (expression: Expression | undefined): string[] => [
    ...(expression?.functions.map(nameOf) ?? []),
    ...(expression?.relations.map((oid) => definitions.relations.get(oid)?.name ?? '') ?? []),
  ];
  const graph = new DependencyGraph<string>();
  const direct: string[] = [];
  const add = (name: string, used: readonly string[], words: readonly string[] = [], mayExplain = false): void => {
    if (used.some(isReadOnlyWrite) || words.some((word) => showsReadOnlyWrite(word, mayExplain))) direct.push(name);
    for (const one of [...used, ...words]) if (names.has(one)) graph.add(name, one);
  };
  await forEachPaced(read, ({ name, onRead }) => add(name, namesIn(onRead)));
  await forEachPaced(functions, ({ name, schema, body, defaults, support, isCompiled, isVolatile, facts }) => {
    const used = [...namesIn(body), ...namesIn(defaults), ...support.map(nameOf)];
    add(name, used, isCompiled ? [] : facts.words, isVolatile && schema !== POSTGIS_TOPOLOGY);
  });
  return await graph.reaching(direct);
}

const classOf = (catalog: string): string => `'pg_catalog.${catalog}'::pg_catalog.regclass`;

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
