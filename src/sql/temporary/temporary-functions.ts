import type { DropStmt, ObjectType } from '@pgsql/types';
import { plainLiteral } from '../../runtime/sql-text.ts';
import type { StatementKind } from '../kinds.ts';
import { parse, tokens } from '../text/parser.ts';
import { perform } from '../perform.ts';
import { nameEnd, Source } from '../text/source.ts';
import { stringsOf, unwrapAll } from '../text/tree.ts';

/**
 * Rewrites CREATE or DROP of one routine in pg_temp as a call of a function in catalog/sql/temporary/functions.sql.
 * After the original statement, PostgreSQL would refuse to prepare the transaction. Returns undefined for other
 * statements.
 */
export function temporaryFunction(statement: string): StatementKind | undefined {
  const only = parse(statement)?.at(0);
  if (only === undefined) return undefined;
  const source = new Source(statement, tokens(statement));
  const start = source.tokens.findIndex((_, i) => source.is(i, 'pg_temp', '"pg_temp"') && source.is(i + 1, '.'));
  if (start === -1) return undefined;
  switch (only.name) {
    case 'CreateFunctionStmt': {
      const tag = only.node.is_procedure ? 'CREATE PROCEDURE' : 'CREATE FUNCTION';
      return instead('create', [source.between(0, start), source.between(start + 1)], tag);
    }
    case 'DropStmt':
      return drop(only.node, source, start, statement);
    default:
      return undefined;
  }
}

const KINDS: Readonly<Partial<Record<ObjectType, string>>> = {
  OBJECT_FUNCTION: 'DROP FUNCTION',
  OBJECT_PROCEDURE: 'DROP PROCEDURE',
};

function drop(node: DropStmt, source: Source, start: number, statement: string): StatementKind | undefined {
  const tag = node.removeType && KINDS[node.removeType];
  const objects = unwrapAll(node.objects, 'ObjectWithArgs');
  if (tag === undefined || objects.length !== 1 || stringsOf(objects[0].objname)[0] !== 'pg_temp') return undefined;
  const end = nameEnd(source, start);
  const isWhole = objects[0].args_unspecified;
  const last = source.tokens.findLastIndex((_, i) => source.is(i, ')'));
  return instead('drop', [source.between(start, isWhole ? end : last + 1), statement], tag);
}

function instead(verb: 'create' | 'drop', values: readonly string[], tag: string): StatementKind {
  const call = `multimaster.${verb}_temporary_function(${values.map(plainLiteral).join(', ')})`;
  return {
    type: 'write',
    certain: true,
    copyIn: false,
    instead: { sql: perform(call), tag },
    temporary: { actsAtCommit: false },
  };
}
