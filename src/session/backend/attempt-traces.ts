// Stepping back (session/features/lease/step-back.ts) leaves two traces that other statements can detect. A repeated
// statement advances random(), and rows written under the proxy's savepoint have that savepoint's ID in `xmin`.

import { PgError } from '../../runtime/errors.ts';
import { Needle } from '../../runtime/needle.ts';
import { comparesXmin } from '../../sql/unrepeatable.ts';

const HINTS = ['seed', 'SEED', 'Seed', 'xmin', 'XMIN'].map((word) => new Needle(word));
/** The bytes that are examined on each side of such a word. A whole Query may be too long for a string. */
const AROUND = 1 << 16;
const SETS_SEED = /\bsetseed\b|(?:^|[;/])\s*set\s+(?:(?:session|local)\s+)?"?seed\b|set_config\s*\(\s*'seed'/i;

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
    for (const hint of HINTS) {
      for (let at = hint.find(bytes, start, end); at >= 0; at = hint.find(bytes, at + AROUND / 2, end)) {
        const sql = bytes.toString('latin1', Math.max(start, at - AROUND), Math.min(end, at + AROUND));
        this.#isSeeded ||= SETS_SEED.test(sql);
        this.#comparesXmin ||= comparesXmin(sql);
      }
    }
  }

  /** The reason, if any, why a transaction that has written under the proxy's savepoint must not commit. */
  get refusal(): PgError | undefined {
    return this.#comparesXmin ? WRONG_XMIN : undefined;
  }
}
