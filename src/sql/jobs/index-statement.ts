import type { A_Const, IndexStmt } from '@pgsql/types';
import { quote } from '../../runtime/sql-text.ts';
import { GrammarFailure } from '../text/grammar.ts';
import { parse, type RawStatement } from '../text/parser.ts';
import { descendants, stringsOf, unwrap, unwrapAll } from '../text/tree.ts';

/** The properties of a CREATE INDEX that decide whether its parse analysis can run a user's function. */
export interface IndexStatement {
  readonly schema: string;
  readonly table: string;
  readonly ifNotExists: boolean;
  /** Whether the index has an expression or a predicate. */
  readonly hasExpressions: boolean;
  /** Whether an expression or the predicate contains a string constant. */
  readonly hasStrings: boolean;
  /**
   * The types to which the string constants are cast; for an array, its element type. An unqualified type is assumed to
   * be in `pg_catalog`. Undefined if PostgreSQL has to infer the type of some constant.
   */
  readonly types: readonly string[] | undefined;
}

/** Returns undefined unless the text is one CREATE INDEX, as read with `standard_conforming_strings = on`. */
export function readIndexStatement(sql: string): IndexStatement | undefined {
  let statements: RawStatement[] | undefined;
  try {
    statements = parse(sql);
  } catch (error) {
    if (!(error instanceof GrammarFailure)) throw error;
  }
  if (statements?.length !== 1 || statements[0].name !== 'IndexStmt') return undefined;
  const { node } = statements[0];
  const strings = [...descendants(node, 'A_Const')].filter((constant) => constant.sval !== undefined);
  const types = typesOfConstants(node);
  const known = strings.flatMap((constant) => types.get(constant) ?? []);
  return {
    schema: node.relation?.schemaname ?? '',
    table: node.relation?.relname ?? '',
    ifNotExists: node.if_not_exists ?? false,
    hasExpressions:
      node.whereClause !== undefined || [...descendants(node, 'IndexElem')].some(({ expr }) => expr !== undefined),
    hasStrings: strings.length > 0,
    types: known.length === strings.length ? [...new Set(known)] : undefined,
  };
}

function typesOfConstants(statement: IndexStmt): Map<A_Const | undefined, string> {
  const types = new Map<A_Const | undefined, string>();
  for (const cast of descendants(statement, 'TypeCast')) {
    const names = stringsOf(cast.typeName?.names);
    const qualified = names.length === 1 ? ['pg_catalog', ...names] : names;
    types.set(unwrap(cast.arg, 'A_Const'), qualified.map(quote).join('.'));
  }
  // The grammar turns key words, such as YEAR in EXTRACT(YEAR FROM x), into string constants. Record their type as
  // text. No function with such special syntax is polymorphic, so they cannot take on another argument's type.
  for (const call of descendants(statement, 'FuncCall'))
    if (call.funcformat === 'COERCE_SQL_SYNTAX')
      for (const argument of unwrapAll(call.args, 'A_Const')) types.set(argument, 'pg_catalog.text');
  for (const call of descendants(statement, 'JsonFuncExpr'))
    types.set(unwrap(call.pathspec, 'A_Const'), 'pg_catalog.jsonpath');
  return types;
}
