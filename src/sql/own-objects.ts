import type { DropStmt, Node, ObjectType } from '@pgsql/types';
import type { StatementKind } from './kinds.ts';
import { objectName, stringOf } from './tree.ts';

const TAGS: Readonly<Partial<Record<ObjectType, string>>> = {
  OBJECT_TABLE: 'DROP TABLE',
  OBJECT_SCHEMA: 'DROP SCHEMA',
};

const NOTICE = `DO $$ BEGIN RAISE NOTICE 'schema "multimaster" belongs to pgmm, skipping'; END $$`;

/**
 * DROP … IF EXISTS of nothing but the proxy's own objects, which changes nothing. Tools that bring a whole database to
 * what its models say write such statements for every schema that no model names, among those that the application
 * needs.
 */
export function dropOfOwn(node: DropStmt): StatementKind | undefined {
  const tag = node.removeType && TAGS[node.removeType];
  if (tag === undefined || !node.missing_ok || !node.objects?.every(isOwn)) return undefined;
  return { type: 'write', certain: true, copyIn: false, instead: { sql: NOTICE, tag } };
}

/** The name of the schema, or one of something in it. */
function isOwn(object: Node): boolean {
  const parts = objectName(object);
  return (parts.length > 1 ? parts[0] : stringOf(object)) === 'multimaster';
}
