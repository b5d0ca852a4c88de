import { WHOLE_DATABASE } from '../../../sql/core/scopes.ts';
import type { Demand } from '../../backend/statements.ts';

/** A transaction with more statements that take no scopes counts as impatient on all tables. */
const MAX_UNANALYZED = 100;

/** One transaction's possible uses of NOWAIT and SKIP LOCKED (head-starts.ts). */
export class Impatience {
  /** The names of their tables. */
  readonly tables = new Set<string>();
  /** The latest request to end head starts, and whether they have ended. */
  ending: { readonly request: string; readonly isOver: () => boolean } | undefined;
  readonly #unanalyzed: Demand[] = [];

  get hasUnanalyzed(): boolean {
    return this.#unanalyzed.length > 0;
  }

  /** Keeps a statement that takes no scopes. It is analyzed only if a head start begins. */
  postpone(demand: Demand): void {
    if (this.#unanalyzed.length < MAX_UNANALYZED) this.#unanalyzed.push(demand);
    else this.tables.add(WHOLE_DATABASE.table);
  }

  analyze(tablesOf: (demand: Demand) => readonly string[]): void {
    for (const table of this.#unanalyzed.splice(0).flatMap(tablesOf)) this.tables.add(table);
  }
}
