import { plainLiteral, quote } from '../runtime/sql-text.ts';
import { child, list, parse, text } from './parser.ts';
import type { Node } from './parser.ts';

/** What an ALTER SEQUENCE may say without any new bounds. */
const WITHIN_BOUNDS = new Set(['restart', 'owned_by', 'cache', 'cycle']);
/** An identity column's sequence goes with its type. */
const OF_IDENTITY = new Set(['AT_SetIdentity', 'AT_AlterColumnType']);

/**
 * The calls that make a node's sequences ready for a schema statement that may give them other bounds
 * (catalog/sql/sequences/bounds.sql). To be run as the client, with its search_path.
 */
export function readyForBounds(statement: string): string[] {
  // Most statements are none of these, and a parse costs more than a look.
  if (!/\balter\b/i.test(statement)) return [];
  const { name, node = {} } = parse(statement)?.at(0) ?? {};
  if (name === 'AlterSeqStmt') {
    const options = list(node, 'options').map((option) => text(child(option, 'DefElem'), 'defname'));
    return options.every((option) => WITHIN_BOUNDS.has(option)) ? [] : [call(child(node, 'sequence'), '')];
  }
  if (name !== 'AlterTableStmt') return [];
  return list(node, 'cmds')
    .map((wrapped) => child(wrapped, 'AlterTableCmd'))
    .filter((command) => OF_IDENTITY.has(text(command, 'subtype')))
    .map((command) => call(child(node, 'relation'), text(command, 'name')));
}

function call(relation: Node, column: string): string {
  const [schema, name] = ['schemaname', 'relname'].map((key) => text(relation, key));
  const written = schema === '' ? quote(name) : `${quote(schema)}.${quote(name)}`;
  return `multimaster.ready_for_bounds(pg_catalog.to_regclass(${plainLiteral(written)}), ${plainLiteral(column)})`;
}
