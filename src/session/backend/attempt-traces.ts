// Stepping back (session/features/lease/step-back.ts) leaves two traces that other statements can detect. A repeated
// statement advances random(), and rows written under the proxy's savepoint have that savepoint's ID in `xmin`.

import { PgError } from '../../runtime/errors.ts';
import { Needle } from '../../runtime/needle.ts';
import { TextSearch } from '../../runtime/text-search.ts';
import { comparesXmin } from '../../sql/unrepeatable.ts';

const SETS_SEED = TextSearch.of(
  /\bsetseed\b|(?:^|[;/])\s*set\s+(?:(?:session|local)\s+)?"?seed\b|set_config\s*\(\s*'seed'/i,
  ...['seed', 'SEED', 'Seed'],
);
const XMIN = ['xmin', 'XMIN'].map((word) => new Needle(word));
const COMPARES_XMIN = new TextSearch(
  (bytes, start, end) =>
    XMIN.some((word) => word.find(bytes, start, end) >= 0) && comparesXmin(bytes.toString('latin1', start, end)),
);

const WRONG_XMIN = new PgError('40001', 'could not serialize access due to concurrent update', {
  detail: 'The transaction compares xmin with its own ID, but the proxy ran an earlier statement in a subtransaction.',
  hint: 'The transaction might succeed if retried.',
});

/** Whether a session may detect these traces. The flags are never reset, because a statement may have been prepared. */
export class AttemptTraces {
  #isSeeded = false;
  #comparesXmin = false;

  get areDetectable(): boolean {
    return this.#isSeeded || this.#comparesXmin;
  }

  /** Examines the text of a Query or Parse. */
  recordText(bytes: Buffer, start: number, end: number): void {
    this.#isSeeded ||= SETS_SEED.finds(bytes, start, end);
    this.#comparesXmin ||= COMPARES_XMIN.finds(bytes, start, end);
  }

  /** The reason, if any, why a transaction that has written under the proxy's savepoint must not commit. */
  get refusal(): PgError | undefined {
    return this.#comparesXmin ? WRONG_XMIN : undefined;
  }
}
