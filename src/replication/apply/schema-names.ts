import { parse } from '../../sql/parser.ts';

export interface SchemaRename {
  readonly from: string;
  readonly to: string;
}

/** Returns the old and new name of an ALTER SCHEMA ... RENAME TO, or undefined for any other statement. */
export function schemaRename(statement: string): SchemaRename | undefined {
  // Most statements need not be parsed. A statement that is nested too deeply to parse is no rename either.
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
    // If `from` already has an entry, the transaction has reused that name for a new schema, which needs no entry.
    else if (!this.#names.has(from)) this.#names.set(from, to);
  }

  currentName(before: string): string {
    return this.#names.get(before) ?? before;
  }
}
