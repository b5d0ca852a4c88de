import { setImmediate } from 'node:timers/promises';
import { ScopeAnalyzer } from './analyzer.ts';
import type { LockSchemaChanges, SchemaCursor } from './schema.ts';

/** Returns the next page of changes, or undefined if the schema cannot be read. Never rejects. */
type ReadChanges = (after: SchemaCursor | undefined) => Promise<LockSchemaChanges | undefined>;

/** One process's copy of a database's lock schema. */
export class SchemaCopy {
  /** Undefined until the whole schema has been received once. */
  analyzer: ScopeAnalyzer | undefined;
  /** The analyzer that receives the changes. It differs from `analyzer` while the whole copy is being replaced. */
  #receiver: { readonly analyzer: ScopeAnalyzer; readonly cursor: SchemaCursor } | undefined;
  #lastUpdate = Promise.resolve(true);
  #isUpdateQueued = false;

  /** Fetches the changes that are committed by now. Returns false if they cannot be read. */
  update(read: ReadChanges): Promise<boolean> {
    if (!this.#isUpdateQueued) this.#lastUpdate = this.#lastUpdate.then(() => this.#fetch(read));
    this.#isUpdateQueued = true;
    return this.#lastUpdate;
  }

  async #fetch(read: ReadChanges): Promise<boolean> {
    this.#isUpdateQueued = false;
    for (;;) {
      const changes = await read(this.#receiver?.cursor);
      if (changes === undefined) return false;
      const { cursor, hasMore } = changes;
      const analyzer = this.#receiver?.cursor.log === cursor.log ? this.#receiver.analyzer : new ScopeAnalyzer();
      analyzer.update(changes);
      this.#receiver = { analyzer, cursor };
      if (!hasMore) break;
      // In the core, `read` performs no I/O, so this loop would otherwise block the event loop.
      await setImmediate();
    }
    this.analyzer = this.#receiver.analyzer;
    return true;
  }
}
