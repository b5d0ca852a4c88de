import type { Lsn } from '../../runtime/ids.ts';
import { HeapWrites } from '../audit/heap-writes.ts';
import type { EarlySummary } from '../audit/spool-summary.ts';
import { TransactionLocks } from './transaction-locks.ts';

/** What a scan has found in a transaction's WAL. */
export interface Findings {
  readonly found: TransactionLocks;
  readonly writes: HeapWrites;
  /** The LSN at which the scan continues. Undefined until it has begun. */
  position: Lsn | undefined;
}

export interface EarlyFindings extends Findings {
  readonly sent: EarlySummary;
}

export function noFindings(xid: number): Findings {
  const found = new TransactionLocks(xid);
  return { found, writes: new HeapWrites((one) => found.includes(one)), position: undefined };
}

/** Scans a large transaction's WAL and changes while it runs, so that its COMMIT has only the end left to read. */
export class EarlyScan {
  readonly #from: Lsn;
  readonly #scan: (findings: EarlyFindings) => Promise<void>;
  readonly #onError: (error: unknown) => void;
  /** Undefined after a failure, which may have left some records counted. */
  #findings: EarlyFindings | undefined;
  #work: Promise<void> = Promise.resolve();
  #isQueued = false;

  /** `from` precedes the transaction's first record. `scan` adds all that can be read so far to the findings. */
  constructor(
    findings: EarlyFindings,
    from: Lsn,
    scan: (findings: EarlyFindings) => Promise<void>,
    onError: (error: unknown) => void,
  ) {
    this.#findings = findings;
    this.#from = from;
    this.#scan = scan;
    this.#onError = onError;
  }

  /** Reads what has been added since the last call. */
  advance(): void {
    if (this.#isQueued) return;
    this.#isQueued = true;
    this.#work = this.#work.then(async () => {
      this.#isQueued = false;
      try {
        if (this.#findings !== undefined) await this.#scan(this.#findings);
      } catch (error) {
        this.#findings = undefined;
        this.#onError(error);
      }
    });
  }

  /** Returns the findings, unless the scan has failed or has not begun at `from`. Call this only once. */
  async finish(from: Lsn): Promise<EarlyFindings | undefined> {
    await this.#work;
    return from === this.#from ? this.#findings : undefined;
  }
}
