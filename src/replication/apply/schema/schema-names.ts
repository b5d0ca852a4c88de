import type { SchemaRename } from '../../../sql/schema/replay-facts.ts';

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
