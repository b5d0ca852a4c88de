import type { HeldLock } from '../../../ports/locks.ts';

export interface ReportedLock extends HeldLock {
  /** Whether the lock is session-level, so that it can be released at any time and survives a rollback. */
  readonly isOfSession: boolean;
}

/** Assembles a backend's notices (catalog/sql/locks/lock-reports.sql). A call that is inlined twice repeats them. */
export class LockReportReader {
  #first = '';
  #key: string | undefined;

  /** Returns the lock if `notice` completes its report. */
  read(notice: string): ReportedLock | undefined {
    const [word, value = ''] = notice.split(' ');
    if (word === 'first') this.#first = value;
    else if (word === 'second') this.#key = `${this.#first},${value}`;
    else if (word === 'whole') this.#key = value;
    else {
      const key = this.#key ?? '';
      this.#key = undefined;
      // Any function can raise such a notice.
      if (KEY.test(key)) return { key, shared: value === 'ShareLock', isOfSession: word === 'session' };
    }
    return undefined;
  }
}

const KEY = /^-?\d{1,19}(?:,-?\d{1,10})?$/;
