import type { StatementKind } from './kinds.ts';
import { child, flag, list, text } from './parser.ts';
import type { Node } from './parser.ts';

const TAGS: Readonly<Partial<Record<string, string>>> = { OBJECT_TABLE: 'DROP TABLE', OBJECT_SCHEMA: 'DROP SCHEMA' };

const NOTICE = `DO $$ BEGIN RAISE NOTICE 'schema "multimaster" belongs to pgmm, skipping'; END $$`;

/**
 * DROP … IF EXISTS of nothing but the proxy's own objects, which changes nothing. Tools that bring a whole database to
 * what its models say write such statements for every schema that no model names, among those that the application
 * needs.
 */
export function dropOfOwn(node: Node): StatementKind | undefined {
  const tag = TAGS[text(node, 'removeType')];
  if (tag === undefined || !flag(node, 'missing_ok') || !list(node, 'objects').every(isOwn)) return undefined;
  return { type: 'write', certain: true, copyIn: false, instead: { sql: NOTICE, tag } };
}

/** The name of the schema, or one of something in it. */
function isOwn(name: Node): boolean {
  const parts = 'List' in name ? list(child(name, 'List'), 'items') : [name, name];
  return parts.length > 1 && text(child(parts[0], 'String'), 'sval') === 'multimaster';
}
