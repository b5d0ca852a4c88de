import type { DeleteStmt, DoStmt, InsertStmt, MergeStmt, UpdateStmt } from '@pgsql/types';
import { DDL, POSSIBLE_WRITE, unsupported, WRITE, type StatementKind } from './kinds.ts';
import { contains, scalarsIn, unwrapAll } from './text/tree.ts';

/** The per-database catalogs that store the schema. Changes to shared catalogs are detected at COMMIT. */
export const CATALOGS: readonly string[] = `aggregate am amop amproc attrdef attribute cast class collation constraint
  conversion default_acl depend description enum extension foreign_data_wrapper foreign_server foreign_table index
  inherits init_privs language namespace opclass operator opfamily partitioned_table policy proc publication
  publication_namespace publication_rel range rewrite seclabel sequence statistic_ext transform trigger ts_config
  ts_config_map ts_dict ts_parser ts_template type user_mapping`
  .split(/\s+/)
  .map((name) => `pg_${name}`);

const IN_BODY = new RegExp(
  String.raw`\b(update|delete\s+from|insert\s+into)\s+("?pg_catalog"?\.)?"?(${CATALOGS.join('|')})\b`,
  'i',
);
/** A number that may be the OID of a user's object, which differs between nodes. */
const POSSIBLE_OID = /^\d{5,}\b/;

type WriteStmt = InsertStmt & UpdateStmt & DeleteStmt & MergeStmt;

/** The columns of pg_class that ANALYZE sets separately on each node. */
export const STATISTICS: readonly string[] = ['reltuples', 'relpages', 'relallvisible', 'relallfrozen'];
/** A write that may set statistics in pg_class, possibly through a view. That change stays on the local node. */
const SETS_STATISTICS: StatementKind = {
  type: 'write',
  certain: true,
  copyIn: false,
  prelude: `SELECT multimaster.explain_locks('{pg_catalog.pg_class}')`,
};

const REFUSED = unsupported(
  'this change of a system catalog cannot be repeated on the other nodes',
  'Send it as a separate statement without parameters, and identify objects by name, because their OIDs differ ' +
    'between nodes.',
);

/**
 * Classifies INSERT, UPDATE, DELETE or MERGE. Logical decoding omits catalog changes, so a direct write such as a
 * migration's `DELETE FROM pg_enum` is replayed like a schema statement. Catalog writes that are not recognized here
 * are refused at COMMIT (catalog/sql/commit/catalog-writes.sql).
 */
export function classifyWrite(node: WriteStmt): StatementKind {
  const { schemaname = 'pg_catalog', relname = '' } = node.relation ?? {};
  const setsStatistics = setsOnlyStatistics(node);
  if (!CATALOGS.includes(relname) || schemaname !== 'pg_catalog') return setsStatistics ? SETS_STATISTICS : WRITE;
  // The check below searches the statement for numbers that may be OIDs. Skip a SET list that assigns only statistics,
  // because a large row count would look like an OID.
  const checked: WriteStmt = setsStatistics ? { ...node, targetList: [] } : node;
  const isReplayable =
    !contains(node, 'ParamRef') &&
    !contains(checked, 'InsertStmt', 'UpdateStmt', 'DeleteStmt', 'MergeStmt') &&
    !scalarsIn(checked).some((value) => POSSIBLE_OID.test(value));
  if (isReplayable) return DDL;
  return setsStatistics ? SETS_STATISTICS : REFUSED;
}

function setsOnlyStatistics(node: WriteStmt): boolean {
  const clauses = unwrapAll(node.mergeWhenClauses, 'MergeWhenClause');
  if (clauses.some(({ commandType }) => commandType !== 'CMD_UPDATE')) return false;
  const targets = [node, ...clauses].flatMap(({ targetList }) => unwrapAll(targetList, 'ResTarget'));
  return targets.length > 0 && targets.every(({ name = '' }) => STATISTICS.includes(name));
}

export const classifyDo = (node: DoStmt): StatementKind =>
  scalarsIn(node).some((part) => IN_BODY.test(part)) ? REFUSED : POSSIBLE_WRITE;
