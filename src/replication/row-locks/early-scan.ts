import type { Lsn } from '../../runtime/ids.ts';
import { HeapWrites } from '../audit/heap-writes.ts';
import { TransactionLocks } from './transaction-locks.ts';

/** What a scan has found in a transaction's WAL. */
export interface Findings {
  readonly found: TransactionLocks;
  readonly writes: HeapWrites;
  /** The LSN at which the scan continues. Undefined until it has begun. */
  position: Lsn | undefined;
}

export function noFindings(xid: number): Findings {
  const found = new TransactionLocks(xid);
  return { found, writes: new HeapWrites((one) => found.includes(one)), position: undefined };
}

/** Scans the WAL of a large transaction while it runs, so that its COMMIT has only the end left to read. */
export class EarlyScan {
  readonly #from: Lsn;
  readonly #scan: (findings: Findings) => Promise<void>;
  readonly #onError: (error: unknown) => void;
  /** Undefined after a failure, which may have left some records counted. */
  #findings: Findings | undefined;
  #work: Promise<void> = Promise.resolve();
  #isQueued = false;

  /** `from` precedes the transaction's first record. `scan` adds the WAL up to its flushed end to the findings. */
  constructor(xid: number, from: Lsn, scan: (findings: Findings) => Promise<void>, onError: (error: unknown) => void) {
    this.#findings = noFindings(xid);
    this.#from = from;
    this.#scan = scan;
    this.#onError = onError;
  }

  /** Reads the WAL that has been flushed since the last call. */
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
  async finish(from: Lsn): Promise<Findings | undefined> {
    await this.#work;
    return from === this.#from ? this.#findings : undefined;
  }
}
