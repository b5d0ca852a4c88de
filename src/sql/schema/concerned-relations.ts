import type { Node, ObjectType, RangeVar, SelectStmt, TypeName } from '@pgsql/types';
import { plainLiteral, quote } from '../../runtime/sql-text.ts';
import { parse } from '../text/parser.ts';
import type { RawStatement } from '../text/parser.ts';
import {
  descendants,
  fieldsOf,
  intoClause,
  isOneOf,
  objectName,
  objectTypeOf,
  quotedName,
  stringOf,
  stringsOf,
  unwrap,
  unwrapAll,
  type StatementNode,
} from '../text/tree.ts';

/** The object types that belong to a table. Their qualified name is the table's name followed by their own. */
const PARTS: readonly ObjectType[] = [
  'OBJECT_RULE',
  'OBJECT_TRIGGER',
  'OBJECT_POLICY',
  'OBJECT_COLUMN',
  'OBJECT_TABCONSTRAINT',
];
const ROUTINES: readonly ObjectType[] = ['OBJECT_FUNCTION', 'OBJECT_PROCEDURE', 'OBJECT_ROUTINE'];
const OF_SEQUENCE = /^(?:next|curr|set)val$/;
/** A name that can be that of a temporary relation. For other texts, to_regclass() can fail. */
const TEMPORARY_NAME = /^(?:pg_temp\.)?(?:"(?:[^"]|"")+"|[\p{L}_][\p{L}\d_$]*)$/iu;
/** The statements whose target table has no RangeVar wrapper, so that a search for RangeVar nodes misses it. */
const WRITES = ['InsertStmt', 'UpdateStmt', 'DeleteStmt', 'MergeStmt'] as const;

/**
 * Returns SQL expressions for the OIDs of the existing relations that a schema statement changes or reads. An
 * expression gives NULL if no relation has the name. A relation that the statement creates is not included.
 */
export function concernedRelations(statement: string): string[] {
  const only = parse(statement)?.at(0);
  return only === undefined ? [] : (readRelations(only) ?? changedRelations(only)).filter((oid) => oid !== '');
}

/** Returns the relations that a new object is based on, such as a view's tables. Undefined for other statements. */
function readRelations({ name, node }: RawStatement): string[] | undefined {
  switch (name) {
    case 'CreateStmt':
      return [...descendants(node, 'TableLikeClause')].map((like) => ofRelation(like.relation));
    case 'CreateFunctionStmt': {
      const parameters = [...descendants(node, 'FunctionParameter')].map((one) => one.argType);
      const inBody = [...descendants(node.sql_body, 'RangeVar')].map(ofRelation);
      const changed = WRITES.flatMap((type) => [...descendants(node.sql_body, type)]).map((one) => one.relation);
      const types = [...parameters, node.returnType].map(ofRowType);
      return [...types, ...inBody, ...changed.map(ofRelation), ...inExpressions(node)];
    }
    case 'ViewStmt':
      return [...queried(node.query), ...inExpressions(node.query)];
    case 'CreateTableAsStmt':
      return queried(node.query);
    case 'SelectStmt':
      return intoClause(node) === undefined ? [] : queried(node);
    default:
      return undefined;
  }
}

/** Returns the relations that a query reads, without names that refer to its WITH queries. */
function queried(query: Node | SelectStmt | undefined): string[] {
  const withQueries = [...descendants(query, 'CommonTableExpr')];
  const hidden = withQueries.map(({ ctename }) => ctename);
  const inner = [...descendants(withQueries, 'RangeVar')];
  const isHidden = (one: RangeVar): boolean =>
    one.schemaname === undefined && hidden.includes(one.relname) && !inner.includes(one);
  return [...descendants(query, 'RangeVar')].filter((one) => !isHidden(one)).map(ofRelation);
}

/** Returns the relations that expressions name, by their row type or in a constant of type regclass. */
function inExpressions(tree: object | undefined): string[] {
  const casts = [...descendants(tree, 'TypeCast')];
  const calls = [...descendants(tree, 'FuncCall')];
  const names = [
    ...casts.filter(({ typeName }) => stringOf(typeName?.names?.at(-1)) === 'regclass').map(({ arg }) => arg),
    ...calls.filter(({ funcname }) => OF_SEQUENCE.test(stringOf(funcname?.at(-1)))).map(({ args }) => args?.at(0)),
  ].flatMap((name) => TEMPORARY_NAME.exec(unwrap(name, 'A_Const')?.sval?.sval ?? '')?.[0] ?? []);
  const named = names.map((name) => `pg_catalog.to_regclass(${plainLiteral(name)})`);
  return [...new Set([...casts.map(({ typeName }) => ofRowType(typeName)), ...named])];
}

function changedRelations(statement: StatementNode): string[] {
  const { name, node } = statement;
  if (name === 'ReindexStmt' && node.kind === 'REINDEX_OBJECT_SCHEMA') return [ofSchema(node.name ?? '')];
  if (name === 'AlterSeqStmt') return [ofRelation(node.sequence)];
  if (name === 'AlterStatsStmt') return [ofStatistics(stringsOf(node.defnames))];
  if (name === 'AlterFunctionStmt') return [ofFunction(stringsOf(node.func?.objname).at(-1))];
  if (name === 'VacuumStmt') return unwrapAll(node.rels, 'VacuumRelation').map((one) => ofRelation(one.relation));
  const { objects = [], relations = [], object, relation, table } = fieldsOf(statement);
  const targets = [...objects, ...relations, object];
  const type = objectTypeOf(statement);
  const isPart = isOneOf(type, PARTS);
  if (isOneOf(type, ROUTINES)) return targets.map((target) => ofFunction(objectName(target).at(-1)));
  if (type === 'OBJECT_STATISTIC_EXT') return targets.map((target) => ofStatistics(objectName(target)));
  const named = targets.map((target): RangeVar | undefined => {
    const names = objectName(target).slice(0, isPart ? -1 : undefined);
    return names.length === 0 ? unwrap(target, 'RangeVar') : { relname: names.at(-1), schemaname: names.at(-2) };
  });
  return [relation, table, ...named].map(ofRelation);
}

function ofRelation(relation: RangeVar | undefined): string {
  return relation?.relname ? `pg_catalog.to_regclass(${plainLiteral(quotedName(relation))})` : '';
}

/**
 * Returns SQL for the OID of an arbitrary relation in a temporary schema. That relation can represent the whole schema,
 * because all relations in it are temporary.
 */
function ofSchema(name: string): string {
  if (!/^pg_temp_\d+$/.test(name)) return '';
  const schema = `pg_catalog.to_regnamespace('${name}')`;
  return (
    '(SELECT pg_catalog.min(r.oid) FROM pg_catalog.pg_class r ' +
    `WHERE r.relnamespace OPERATOR(pg_catalog.=) ${schema})`
  );
}

function ofRowType(type: TypeName | undefined): string {
  const names = stringsOf(type?.names);
  const isTemporary = names.length === 1 || (names.length === 2 && names[0] === 'pg_temp');
  return isTemporary ? ofRelation({ schemaname: names.at(-2), relname: names.at(-1) }) : '';
}

/**
 * Returns SQL for the OID of a temporary table on which the named function depends. Such a function is dropped with its
 * table. The SQL gives NULL unless every function of this name depends on a temporary table.
 */
function ofFunction(name: string | undefined): string {
  if (name === undefined) return '';
  return `(SELECT pg_catalog.min(t.relation) FROM pg_catalog.pg_proc p
      LEFT JOIN multimaster.passing_functions() t ON t.function OPERATOR(pg_catalog.=) p.oid
    WHERE p.proname OPERATOR(pg_catalog.=) ${plainLiteral(name)} HAVING pg_catalog.bool_and(t.relation IS NOT NULL))`;
}

/**
 * Returns SQL for the OID of a statistics object's table. The object's own schema does not show whether that table is
 * temporary.
 */
function ofStatistics(names: readonly string[]): string {
  const [name, schema] = [names.at(-1), names.at(-2)];
  if (name === undefined) return '';
  const place =
    schema === undefined
      ? 'pg_catalog.pg_statistics_obj_is_visible(s.oid)'
      : `s.stxnamespace OPERATOR(pg_catalog.=) pg_catalog.to_regnamespace(${plainLiteral(quote(schema))})`;
  return (
    '(SELECT s.stxrelid FROM pg_catalog.pg_statistic_ext s ' +
    `WHERE s.stxname OPERATOR(pg_catalog.=) ${plainLiteral(name)} AND ${place})`
  );
}
