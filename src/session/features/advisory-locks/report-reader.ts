import type { HeldLock } from '../../../ports/locks.ts';

export interface ReportedLock extends HeldLock {
  /** Whether the lock is session-level, so that it can be released at any time and survives a rollback. */
  readonly isOfSession: boolean;
}

/** Assembles a backend's notices (catalog/sql/locks/lock-reports.sql). A call that is inlined twice repeats them. */
export class LockReportReader {
  #first = '';
  #key: string | undefined;
  readonly #callers = new Set<string>();

  /** Returns the names of the routines on the call stacks of the reported locks, and forgets them. */
  takeCallers(): string[] {
    const names = [...this.#callers];
    this.forgetCallers();
    return names;
  }

  forgetCallers(): void {
    if (this.#callers.size > 0) this.#callers.clear();
  }

  /** Returns the lock if `notice` completes its report. */
  read(notice: string, stack = ''): ReportedLock | undefined {
    const [word, value = ''] = notice.split(' ');
    if (word === 'first') this.#first = value;
    else if (word === 'second') this.#key = `${this.#first},${value}`;
    else if (word === 'whole') this.#key = value;
    else {
      const key = this.#key ?? '';
      this.#key = undefined;
      for (const [name] of stack.slice(0, MAX_STACK).matchAll(CALLER))
        if (!OWN_CALLER.test(name) && this.#callers.size < MAX_CALLERS) this.#callers.add(name);
      // Any function can raise such a notice.
      if (KEY.test(key)) return { key, shared: value === 'ShareLock', isOfSession: word === 'session' };
    }
    return undefined;
  }
}

/** Matches the name in `function f()` or `SQL function "f"`, or in a call, as an inlined function has no frame. */
const CALLER = /\b\w{1,63}(?="?\(|" )/g;
const OWN_CALLER = /^(?:report_lock$|pg_(?:try_)?advisory_)/;
const [MAX_STACK, MAX_CALLERS] = [8192, 200];

const KEY = /^-?\d{1,19}(?:,-?\d{1,10})?$/;
