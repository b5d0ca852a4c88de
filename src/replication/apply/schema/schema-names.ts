import { parse } from '../../../sql/text/parser.ts';

export interface SchemaRename {
  readonly from: string;
  readonly to: string;
}

/** Returns the old and new name of an ALTER SCHEMA ... RENAME TO, or undefined for any other statement. */
export function schemaRename(statement: string): SchemaRename | undefined {
  // This cheap test avoids parsing most statements, including some that are nested too deeply for the parser.
  if (!/\bschema\b/i.test(statement)) return undefined;
  const only = parse(statement)?.at(0);
  if (only?.name !== 'RenameStmt' || only.node.renameType !== 'OBJECT_SCHEMA') return undefined;
  return { from: only.node.subname ?? '', to: only.node.newname ?? '' };
}

/** Tracks the schemas that one transaction has renamed. */
export class SchemaNames {
  /** Maps a schema's name before the transaction to its current name. */
  readonly #names = new Map<string, string>();

  rename({ from, to }: SchemaRename): void {
    const before = [...this.#names].find(([, name]) => name === from)?.[0];
    if (before !== undefined) this.#names.set(before, to);
    // If `from` is already a key, the original schema was renamed earlier, and the transaction then created another
    // schema named `from`. New schemas are not tracked.
    else if (!this.#names.has(from)) this.#names.set(from, to);
  }

  currentName(before: string): string {
    return this.#names.get(before) ?? before;
  }
}
