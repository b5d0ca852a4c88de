import { createHash } from 'node:crypto';
import type { Logger } from '../runtime/log.ts';
import { lruCache } from '../runtime/lru.ts';
import type { WideReason, WideScope } from '../sql/scopes/wide.ts';
import type { Metrics } from './metrics.ts';

/** The number of shapes that get their own label for each reason. Later shapes are counted as `other`. */
const MAX_LABELS = 25;
const MAX_REMEMBERED = 1000;
const MINUTE = 60_000;
const LINES_PER_MINUTE = 30;
/** The milliseconds after which a shape is logged again. */
const REPEAT_AFTER = 60 * MINUTE;

/**
 * Counts and logs the statements that ask the write lease for a whole table or database. The metric has only a hash of
 * each statement, because its readers need no privilege in the database.
 */
export class WideScopeLog {
  readonly #counter: Metrics['wideScopes'];
  readonly #log: Pick<Logger, 'info'>;
  readonly #nameOf: (database: string) => string;
  readonly #labels = new Map<WideReason, Set<string>>();
  readonly #known = lruCache<{ readonly shape: string; loggedAt: number }>(MAX_REMEMBERED);
  #minute = { began: -Infinity, lines: 0 };

  constructor({ wideScopes }: Metrics, log: Pick<Logger, 'info'>, nameOf: (database: string) => string) {
    this.#counter = wideScopes;
    this.#log = log;
    this.#nameOf = nameOf;
  }

  add({ database, table, reason, statement }: WideScope, now: number): void {
    const key = JSON.stringify([database, table, reason, statement]);
    const known = this.#known.get(key) ?? {
      shape: createHash('sha256').update(key).digest('hex').slice(0, 8),
      loggedAt: -Infinity,
    };
    this.#known.set(key, known);
    const { shape } = known;
    const labels = this.#labels.get(reason) ?? new Set<string>();
    if (labels.size < MAX_LABELS) this.#labels.set(reason, labels.add(shape));
    const scope = table === '' ? 'database' : 'table';
    this.#counter.inc({ scope, reason, shape: labels.has(shape) ? shape : 'other' });

    if (now - this.#minute.began >= MINUTE) this.#minute = { began: now, lines: 0 };
    if (now - known.loggedAt < REPEAT_AFTER || this.#minute.lines++ >= LINES_PER_MINUTE) return;
    known.loggedAt = now;
    this.#log.info(
      { database: this.#nameOf(database), ...(table !== '' && { table }), reason, shape, statement },
      `a statement asks the write lease for a whole ${scope}`,
    );
  }
}
