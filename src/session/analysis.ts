import type { Claims } from '../ports/lease.ts';
import type { Logger } from '../runtime/log.ts';
import type { Classifier } from '../sql/classifier.ts';
import { ScopeAnalyzer } from '../sql/scopes/analyzer.ts';

/** Milliseconds that sessions wait for the catalog after a schema change. They then go on with what was known. */
const LONGEST_LOAD = 2000;
/** Milliseconds after which `doubt` has an effect. */
const TRUSTED = 10_000;

/** For all sessions of a process that use one database. */
const LATEST = new WeakMap<Classifier, Analysis>();

/** The analyzer for one state of a database's schema, which it has to read first. */
export class Analysis {
  /** Undefined if nothing is known of the schema. */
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
    // While a schema change commits, the edition does not tell whether the catalog shows it.
    const isUsable = (one: Analysis): boolean =>
      one.#edition === edition && (changingSince === undefined || one.#waiting !== undefined);
    if (latest !== undefined && isUsable(latest)) return latest;
    const analysis = new Analysis(edition, latest?.analyzer);
    LATEST.set(classifier, analysis);
    const timer = setTimeout(() => {
      log.info({ database }, 'the keys of tables are still being read, so writes use those that were known before');
      analysis.#endWait();
    }, LONGEST_LOAD).unref();
    void claims.schema(database).then((schema) => {
      clearTimeout(timer);
      if (schema === undefined) LATEST.delete(classifier);
      else analysis.analyzer = new ScopeAnalyzer(schema);
      analysis.#endWait();
    });
    return analysis;
  }

  /** If it is not ready, it calls `wake` when it is. */
  isReady(wake: () => void): boolean {
    return this.#waiting?.add(wake) === undefined;
  }

  /** A role seems to lack a privilege. It may have been created or changed in another database meanwhile. */
  doubt(): void {
    if (performance.now() - this.#readAt > TRUSTED) this.#edition = undefined;
  }

  #endWait(): void {
    const waiting = this.#waiting ?? [];
    this.#waiting = undefined;
    for (const wake of waiting) wake();
  }
}
