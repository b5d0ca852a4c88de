import type { Claims } from '../ports/lease.ts';
import type { Logger } from '../runtime/log.ts';
import type { Classifier } from '../sql/classifier.ts';
import type { ScopeAnalyzer } from '../sql/scopes/analyzer.ts';
import { SchemaCopy } from '../sql/scopes/schema-copy.ts';

/** Milliseconds that sessions wait for a schema reload. After that they compute scopes from the previous schema. */
const LOAD_TIMEOUT = 2000;
/** The age, in milliseconds, that an analysis must have before `invalidateIfOld` discards it. */
const MIN_RELOAD_AGE = 10_000;

/**
 * The latest analysis of each database, shared by the sessions of this process. The key identifies the database,
 * because each database has exactly one `Classifier`.
 */
const LATEST = new WeakMap<Classifier, Analysis>();

/** Updates this process's copy of a database's lock schema in the background, and provides its `ScopeAnalyzer`. */
export class Analysis {
  readonly #copy: SchemaCopy;
  readonly #readAt = performance.now();
  #edition: object | undefined;
  #waiting: Set<() => void> | undefined = new Set();

  private constructor(edition: object, copy: SchemaCopy) {
    this.#edition = edition;
    this.#copy = copy;
  }

  /** Undefined if the schema has never been loaded. */
  get analyzer(): ScopeAnalyzer | undefined {
    return this.#copy.analyzer;
  }

  static of(classifier: Classifier, claims: Claims, database: string, log: Logger): Analysis {
    const latest = LATEST.get(classifier);
    const { edition } = classifier;
    if (latest !== undefined && latest.#edition === edition) return latest;
    const analysis = new Analysis(edition, latest === undefined ? new SchemaCopy() : latest.#copy);
    LATEST.set(classifier, analysis);
    const timer = setTimeout(() => {
      log.info({ database }, 'could not reload the schema in time; lease scopes use the previous schema');
      analysis.#endWait();
    }, LOAD_TIMEOUT).unref();
    const updated = analysis.#copy.update((after) => claims.schema(database, after));
    void updated.then((isCurrent) => {
      clearTimeout(timer);
      if (!isCurrent) analysis.#edition = undefined;
      analysis.#endWait();
    });
    return analysis;
  }

  /** Returns true if the schema load has finished or timed out. Otherwise `wake` is called when that happens. */
  isReady(wake: () => void): boolean {
    return this.#waiting?.add(wake) === undefined;
  }

  /**
   * Forces a reload, unless the analysis is recent. Called when a role seems to lack a privilege, because the role may
   * have been created or altered from another database since the schema was loaded.
   */
  invalidateIfOld(): void {
    if (performance.now() - this.#readAt > MIN_RELOAD_AGE) this.#edition = undefined;
  }

  #endWait(): void {
    const waiting = this.#waiting ?? [];
    this.#waiting = undefined;
    for (const wake of waiting) wake();
  }
}
