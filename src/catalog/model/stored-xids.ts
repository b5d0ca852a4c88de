import type { ClientBase } from 'pg';
import { forEachPaced } from '../../runtime/pace.ts';
import { analyze } from '../../sql/analyses.ts';
import { CURRENT_ID_FUNCTIONS, ID_COLUMN, SNAPSHOT_FUNCTIONS, type StoredXids } from '../../sql/stored-xids.ts';
import type { Expression } from './expression.ts';
import type { Definitions } from './objects.ts';
import { OidQuery } from './query.ts';
import type { ColumnDefinition, RelationDefinition } from './relations.ts';

const [BIGINT, XID8] = [20, 5069];
/** txid_snapshot and pg_snapshot. */
const SNAPSHOT_TYPES = [2970, 5038];
/** txid_current() and pg_current_xact_id(). */
const CURRENT_ID = [2943, 5059];

const isSnapshot = ({ type }: ColumnDefinition): boolean => SNAPSHOT_TYPES.includes(type);
const isId = ({ type, expression }: ColumnDefinition): boolean =>
  type === XID8 || expression?.functions.some((oid) => CURRENT_ID.includes(oid)) === true;
const mayBeId = ({ type, name }: ColumnDefinition): boolean => type === BIGINT && ID_COLUMN.test(name);

export const storesXids = ({ kind, columns }: RelationDefinition): boolean =>
  kind !== 'v' && columns.some((column) => isId(column) || mayBeId(column) || isSnapshot(column));

/** A query for the relations for which `storesXids` may be true. */
export const XID_RELATIONS = `SELECT attrelid FROM pg_catalog.pg_attribute
WHERE atttypid IN (${[XID8, ...SNAPSHOT_TYPES].join()}) OR atttypid = ${BIGINT} AND attname ~ '${ID_COLUMN.source}'
UNION SELECT adrelid FROM pg_catalog.pg_attrdef WHERE adbin::text ~ ':funcid (${CURRENT_ID.join('|')}) '`;

/** The bits of pg_trigger.tgtype. */
const EVENTS = { onInsert: 4, onDelete: 8, onUpdate: 16 } as const;
const CHANGE = EVENTS.onDelete | EVENTS.onUpdate;

/** Finds the relations whose changes fire the given functions, also through partitions, foreign keys and views. */
const FIRING = new OidQuery<{ name: string; events: number }>(
  'firing relations',
  `WITH RECURSIVE firing (relation, events) AS (
    SELECT t.tgrelid, t.tgtype::int FROM pg_catalog.pg_depend d JOIN pg_catalog.pg_trigger t ON t.oid = d.objid
    WHERE d.refclassid = 'pg_catalog.pg_proc'::pg_catalog.regclass AND d.refobjid = ANY ($1)
      AND d.classid = 'pg_catalog.pg_trigger'::pg_catalog.regclass AND t.tgenabled IN ('O', 'A')
    UNION
    SELECT n.* FROM firing f, LATERAL (
      SELECT inhparent, f.events FROM pg_catalog.pg_inherits WHERE inhrelid = f.relation
      UNION ALL
      SELECT confrelid, CASE WHEN confdeltype IN ('a', 'r') THEN 0 ELSE ${EVENTS.onDelete} END
        | CASE WHEN confupdtype IN ('a', 'r') THEN 0 ELSE ${EVENTS.onUpdate} END
      FROM pg_catalog.pg_constraint WHERE conrelid = f.relation AND contype = 'f' AND f.events & ${CHANGE} <> 0
      UNION ALL
      SELECT r.ev_class, f.events FROM pg_catalog.pg_depend d JOIN pg_catalog.pg_rewrite r ON r.oid = d.objid
      WHERE d.refclassid = 'pg_catalog.pg_class'::pg_catalog.regclass AND d.refobjid = f.relation
        AND d.classid = 'pg_catalog.pg_rewrite'::pg_catalog.regclass) n)
  SELECT c.relname AS name, pg_catalog.bit_or(f.events) AS events
  FROM firing f JOIN pg_catalog.pg_class c ON c.oid = f.relation GROUP BY 1`,
);

/** Finds the tables that store transaction IDs or snapshots, and the functions, views and triggers that use them. */
export async function findStoredXids(client: ClientBase, definitions: Definitions): Promise<StoredXids> {
  const { relations, functions, builtIns } = definitions;
  const found: Record<keyof StoredXids, string[]> = {
    idTables: [],
    idColumns: [],
    guessedTables: [],
    snapshotTables: [],
    defaultTables: [],
    functions: [],
    views: [],
    onInsert: [],
    onUpdate: [],
    onDelete: [],
  };
  const asTokens = (query: Expression | undefined): string[] => [
    ...(query?.functions ?? []).flatMap((oid) => [
      (functions.get(oid) ?? builtIns.functions.get(oid))?.name ?? '',
      '(',
    ]),
    ...(query?.relations ?? []).flatMap((oid) => ['from', relations.get(oid)?.name ?? 'pg_']),
  ];
  const candidates: { list: string[]; name: string; words: readonly string[]; source: string; query: string[] }[] = [];
  await forEachPaced(relations.values(), (relation) => {
    const { kind, name, columns, onRead } = relation;
    if (kind === 'v') candidates.push({ list: found.views, name, words: [], source: '', query: asTokens(onRead) });
    if (columns.some((column) => isSnapshot(column) && column.expression !== undefined)) found.defaultTables.push(name);
    const withIds = columns.some(isId) ? found.idTables : found.guessedTables;
    const list = columns.some(isSnapshot) ? found.snapshotTables : withIds;
    if (storesXids(relation) && !list.includes(name)) list.push(name);
    for (const column of kind === 'v' ? [] : columns.filter(isId))
      if (!found.idColumns.includes(column.name)) found.idColumns.push(column.name);
  });
  for (const { name, facts, source, body, isInSystemSchema, isCompiled } of functions.values())
    if (!isInSystemSchema && !isCompiled)
      candidates.push({ list: found.functions, name, words: facts.words, source, query: asTokens(body) });
  // Each round examines the definitions that name an object of the previous round.
  const first = [...SNAPSHOT_FUNCTIONS, ...CURRENT_ID_FUNCTIONS, ...found.defaultTables, ...found.idTables];
  for (let added = first; added.length > 0;) {
    const [names, next] = [new Set(added), [] as string[]];
    await forEachPaced(candidates, async ({ list, name, words, source, query }) => {
      if (list.includes(name) || ![words, query].some((all) => all.some((word) => names.has(word)))) return;
      if (!(await analyze('concernsXids', [source, query, found]))) return;
      list.push(name);
      next.push(name);
    });
    const oids = [...functions].flatMap(([oid, { name }]) => (next.includes(name) ? [oid] : []));
    for (const { name, events } of await FIRING.run(client, oids))
      for (const key of Object.keys(EVENTS) as (keyof typeof EVENTS)[])
        if ((events & EVENTS[key]) !== 0 && !found[key].includes(name)) {
          found[key].push(name);
          next.push(name);
        }
    added = next;
  }
  for (const list of Object.values(found)) list.sort();
  return found;
}
