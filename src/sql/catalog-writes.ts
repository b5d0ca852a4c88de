import { DDL, MAYBE, unsupported, WRITE, type StatementKind } from './kinds.ts';
import { child, descendants, list, text, type Node } from './parser.ts';

/** The catalogs of one database that hold its schema. Changes of the shared ones are noticed at COMMIT. */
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
/** As the parser's tree has them: a parameter, what may be the number of a user's object, another write. */
const NOT_REPLAYABLE = /"ParamRef"|"[ifs]val":"?\d{5,}\b|"(Insert|Update|Delete|Merge)Stmt"/;
/** The columns of pg_class that ANALYZE sets, on each node by itself. */
export const STATISTICS: readonly string[] = ['reltuples', 'relpages', 'relallvisible', 'relallfrozen'];
/** It may set them in pg_class, also through a view, and then does so on its own node only. */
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
 * INSERT, UPDATE, DELETE or MERGE. No change of a catalog is decoded, so what migrations do there, such as
 * `DELETE FROM pg_enum`, is replayed like a schema statement. Any other write to a catalog is refused at
 * COMMIT (catalog/sql/commit/catalog-writes.sql).
 */
export function classifyWrite(node: Node): StatementKind {
  const [schema, name] = ['schemaname', 'relname'].map((key) => text(child(node, 'relation'), key));
  const setsStatistics = setsOnlyStatistics(node);
  if (!CATALOGS.includes(name) || !['', 'pg_catalog'].includes(schema)) return setsStatistics ? SETS_STATISTICS : WRITE;
  // A large number of rows or pages is not the number of an object.
  const judged = setsStatistics && !JSON.stringify(node).includes('"ParamRef"') ? { ...node, targetList: [] } : node;
  if (!NOT_REPLAYABLE.test(JSON.stringify(judged))) return DDL;
  return setsStatistics ? SETS_STATISTICS : REFUSED;
}

function setsOnlyStatistics(node: Node): boolean {
  const clauses = list(node, 'mergeWhenClauses').map((clause) => child(clause, 'MergeWhenClause'));
  if (clauses.some((clause) => text(clause, 'commandType') !== 'CMD_UPDATE')) return false;
  const targets = [node, ...clauses].flatMap((one) => list(one, 'targetList'));
  return targets.length > 0 && targets.every((one) => STATISTICS.includes(text(child(one, 'ResTarget'), 'name')));
}

export const classifyDo = (node: Node): StatementKind =>
  [...descendants(node, 'String')].some((part) => IN_BODY.test(text(part, 'sval'))) ? REFUSED : MAYBE;
