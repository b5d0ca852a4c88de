import type { DropStmt, Node, ObjectType } from '@pgsql/types';
import type { StatementKind } from '../kinds.ts';
import { objectName, stringOf } from '../text/tree.ts';

const TAGS: Readonly<Partial<Record<ObjectType, string>>> = {
  OBJECT_TABLE: 'DROP TABLE',
  OBJECT_SCHEMA: 'DROP SCHEMA',
};

const NOTICE = `DO $$ BEGIN RAISE NOTICE 'schema "multimaster" belongs to pgmm, skipping'; END $$`;

/**
 * Turns a DROP … IF EXISTS that names only the proxy's objects into a notice. Schema synchronization tools try to drop
 * every schema that is not in their model. An error would fail their whole script, including the application's changes.
 */
export function skipDropOfOwnObjects(node: DropStmt): StatementKind | undefined {
  const tag = node.removeType && TAGS[node.removeType];
  if (tag === undefined || !node.missing_ok || !node.objects?.every(isOwn)) return undefined;
  return { type: 'write', certain: true, copyIn: false, instead: { sql: NOTICE, tag } };
}

/** Whether a name is schema multimaster or an object in that schema. */
function isOwn(object: Node): boolean {
  const parts = objectName(object);
  return (parts.length > 1 ? parts[0] : stringOf(object)) === 'multimaster';
}
