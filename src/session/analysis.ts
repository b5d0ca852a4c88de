import type { Claims } from '../ports/lease.ts';
import type { Logger } from '../runtime/log.ts';
import type { Classifier } from '../sql/classifier.ts';
import { ScopeAnalyzer } from '../sql/scopes/analyzer.ts';

/** Milliseconds that sessions wait for a schema reload. After that they compute scopes from the previous schema. */
const LOAD_TIMEOUT = 2000;
/** The age, in milliseconds, that an analysis must have before `invalidateIfOld` discards it. */
const MIN_RELOAD_AGE = 10_000;

/**
 * The latest analysis of each database, shared by the sessions of this process. The key identifies the database,
 * because each database has exactly one `Classifier`.
 */
const LATEST = new WeakMap<Classifier, Analysis>();

/** Loads one version of a database's schema in the background, and provides the `ScopeAnalyzer` for that version. */
export class Analysis {
  /** Undefined if the schema has not been loaded, and there is no previous analyzer to fall back on. */
  analyzer: ScopeAnalyzer | undefined;
  readonly #readAt = performance.now();
  #edition: object | undefined;
  #waiting: Set<() => void> | undefined = new Set();

  private constructor(edition: object, analyzer: ScopeAnalyzer | undefined) {
    this.#edition = edition;
    this.analyzer = analyzer;
  }

  static of(classifier: Classifier, claims: Claims, database: string, log: Logger): Analysis {
    const latest = LATEST.get(classifier);
    const { edition, changingSince } = classifier;
    // Reuse the latest analysis if it is for the current version of the schema (`edition`). If `changingSince` is set,
    // the schema is being changed, and `edition` may not reflect that yet. A finished analysis could have missed the
    // change, so in that case an analysis is reused only if it is still loading (`#waiting` is set).
    const isUsable = (candidate: Analysis): boolean =>
      candidate.#edition === edition && (changingSince === undefined || candidate.#waiting !== undefined);
    if (latest !== undefined && isUsable(latest)) return latest;
    const analysis = new Analysis(edition, latest?.analyzer);
    LATEST.set(classifier, analysis);
    const timer = setTimeout(() => {
      log.info({ database }, 'could not reload the schema in time; lease scopes use the previous schema');
      analysis.#endWait();
    }, LOAD_TIMEOUT).unref();
    void claims.schema(database).then((schema) => {
      clearTimeout(timer);
      if (schema === undefined) LATEST.delete(classifier);
      else analysis.analyzer = new ScopeAnalyzer(schema);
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
