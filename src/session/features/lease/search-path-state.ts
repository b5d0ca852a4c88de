import type { PathSource, SearchPath } from '../../../sql/scopes/search-path.ts';

/**
 * A transaction's cached search path. Any function can change the path without a report from PostgreSQL, so every
 * statement discards the value, unless the analysis of its scopes has shown that it leaves the path unchanged.
 */
export class CachedSearchPath implements PathSource {
  #path: SearchPath | undefined;
  #isWanted = false;
  #isKept = false;

  /** True if the last analysis needed the path, which must first be read from the backend. */
  get isWanted(): boolean {
    return this.#isWanted;
  }

  get isCached(): boolean {
    return this.#path !== undefined;
  }

  get(): SearchPath | undefined {
    this.#isWanted = this.#path === undefined;
    return this.#path;
  }

  set(path: SearchPath): void {
    this.#path = path;
    this.#isWanted = false;
  }

  keep(): void {
    this.#isKept = true;
  }

  /** Discards what the last analysis has reported through `get` and `keep`. */
  resetAnalysis(): void {
    this.#isWanted = this.#isKept = false;
  }

  /** Called before a statement or a Bind is sent. */
  willRun(): void {
    if (!this.#isKept) this.discard();
    this.resetAnalysis();
  }

  discard(): void {
    this.#path = undefined;
  }
}
