import { plainLiteral, quote } from '../runtime/sql-text.ts';
import { child, descendants, list, parse, text } from './parser.ts';
import type { Node, RawStatement } from './parser.ts';
import { namesIn, stringsOf } from './temporary-tables.ts';
import { intoClause } from './without-rows.ts';

/** Their names stand behind that of their table. */
const PARTS = new Set(['RULE', 'TRIGGER', 'POLICY', 'COLUMN', 'TABCONSTRAINT'].map((type) => `OBJECT_${type}`));
const ROUTINES = new Set(['OBJECT_FUNCTION', 'OBJECT_PROCEDURE', 'OBJECT_ROUTINE']);
/** The grammar does not call the tables of these by the name of their type. */
const WRITES = ['InsertStmt', 'UpdateStmt', 'DeleteStmt', 'MergeStmt'];
/** Where a statement says of what kind its object is. */
const KINDS = ['removeType', 'objtype', 'objectType', 'renameType'];

/**
 * The relations that a schema statement changes, or makes something from: as SQL expressions for their object ids, null
 * where there is none of the name. Not what it makes.
 */
export function concernedRelations(statement: string): string[] {
  const only = parse(statement)?.at(0);
  return only === undefined ? [] : (readRelations(only) ?? changedRelations(only)).filter((oid) => oid !== '');
}

/** Undefined for a statement that reads none. */
function readRelations({ name, node }: RawStatement): string[] | undefined {
  switch (name) {
    case 'CreateStmt':
      return [...descendants(node, 'TableLikeClause')].map((like) => ofRelation(child(like, 'relation')));
    case 'CreateFunctionStmt': {
      const parameters = [...descendants(node, 'FunctionParameter')].map((one) => child(one, 'argType'));
      const inBody = [...descendants(node['sql_body'], 'RangeVar')].map(ofRelation);
      const changed = WRITES.flatMap((type) => [...descendants(node['sql_body'], type)]).map((one) =>
        child(one, 'relation'),
      );
      return [...[...parameters, child(node, 'returnType')].map(ofRowType), ...inBody, ...changed.map(ofRelation)];
    }
    case 'ViewStmt':
    case 'CreateTableAsStmt':
      return queried(node['query']);
    case 'SelectStmt':
      return intoClause(node) === undefined ? [] : queried(node);
    default:
      return undefined;
  }
}

/** A WITH query hides a relation of its name. */
function queried(query: unknown): string[] {
  const hidden = [...descendants(query, 'CommonTableExpr')].map((one) => text(one, 'ctename'));
  const inner = [...descendants(query, 'CommonTableExpr')].flatMap((one) => [...descendants(one, 'RangeVar')]);
  const isHidden = (one: Node): boolean =>
    text(one, 'schemaname') === '' && hidden.includes(text(one, 'relname')) && !inner.includes(one);
  return [...descendants(query, 'RangeVar')].filter((one) => !isHidden(one)).map(ofRelation);
}

function changedRelations({ name, node }: RawStatement): string[] {
  const wrapped = [...list(node, 'objects'), ...list(node, 'relations'), child(node, 'object')];
  const kinds = KINDS.map((key) => text(node, key));
  if (kinds.some((kind) => ROUTINES.has(kind)))
    return [...wrapped, { ObjectWithArgs: child(node, 'func') }].map((one) => ofFunction(namesIn(one).at(-1)));
  if (name === 'ReindexStmt' && text(node, 'kind') === 'REINDEX_OBJECT_SCHEMA') return [ofSchema(text(node, 'name'))];
  if (name === 'AlterStatsStmt') return [ofStatistics(stringsOf(list(node, 'defnames')))];
  if (kinds.includes('OBJECT_STATISTIC_EXT')) return wrapped.map((one) => ofStatistics(namesIn(one)));
  const vacuumed = list(node, 'rels').map((one) => child(child(one, 'VacuumRelation'), 'relation'));
  const relations = [...['relation', 'table'].map((key) => child(node, key)), ...vacuumed];
  const isPart = kinds.some((kind) => PARTS.has(kind));
  const named = wrapped.flatMap((one) => {
    const names = isPart ? namesIn(one).slice(0, -1) : namesIn(one);
    return names.length === 0 ? [child(one, 'RangeVar')] : [{ relname: names.at(-1), schemaname: names.at(-2) ?? '' }];
  });
  return [...relations, ...named].map(ofRelation);
}

function ofRelation(relation: Node): string {
  const [schema, name] = [text(relation, 'schemaname'), text(relation, 'relname')];
  if (name === '') return '';
  return `pg_catalog.to_regclass(${plainLiteral(schema === '' ? quote(name) : `${quote(schema)}.${quote(name)}`)})`;
}

/** One relation stands for all of the session's temporary schema. */
function ofSchema(name: string): string {
  if (!/^pg_temp_\d+$/.test(name)) return '';
  const schema = `pg_catalog.to_regnamespace('${name}')`;
  return `(SELECT pg_catalog.min(r.oid) FROM pg_catalog.pg_class r WHERE r.relnamespace OPERATOR(pg_catalog.=) ${schema})`;
}

function ofRowType(type: Node): string {
  const names = stringsOf(list(type, 'names'));
  const isTemporary = names.length === 1 || (names.length === 2 && names[0] === 'pg_temp');
  return isTemporary ? ofRelation({ schemaname: names.at(-2), relname: names.at(-1) }) : '';
}

/** The temporary table that all functions of a name go with. */
function ofFunction(name: string | undefined): string {
  if (name === undefined) return '';
  return `(SELECT pg_catalog.min(t.relation) FROM pg_catalog.pg_proc p LEFT JOIN multimaster.passing_functions() t ON t.function OPERATOR(pg_catalog.=) p.oid
    WHERE p.proname OPERATOR(pg_catalog.=) ${plainLiteral(name)} HAVING pg_catalog.bool_and(t.relation IS NOT NULL))`;
}

/** Extended statistics of a temporary table may have any schema. */
function ofStatistics(names: readonly string[]): string {
  const [name, schema] = [names.at(-1), names.at(-2)];
  if (name === undefined) return '';
  const place =
    schema === undefined
      ? 'pg_catalog.pg_statistics_obj_is_visible(s.oid)'
      : `s.stxnamespace OPERATOR(pg_catalog.=) pg_catalog.to_regnamespace(${plainLiteral(quote(schema))})`;
  return `(SELECT s.stxrelid FROM pg_catalog.pg_statistic_ext s WHERE s.stxname OPERATOR(pg_catalog.=) ${plainLiteral(name)} AND ${place})`;
}
