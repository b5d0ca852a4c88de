import { PgError } from '../runtime/errors.ts';
import type { Action } from './action.ts';
import { invalidateAgain, invalidIndexNote } from './invalid-indexes.ts';
import { impliedTables } from './sweep.ts';

/**
 * Bounds in milliseconds for the random lock_timeout of each attempt. The timeout releases the sessions that are queued
 * behind the lock request.
 */
const SHORTEST_WAIT = 200;
const LONGEST_WAIT = 1000;

const between = (from: number, to: number): number => Math.round(from + Math.random() * (to - from));
const pause = (milliseconds: number): Promise<void> => new Promise((resolve) => setTimeout(resolve, milliseconds));

/**
 * Runs VACUUM FULL, CLUSTER or REINDEX one table at a time. A queued lock request blocks the replays behind it, and
 * another node's rewrite may be waiting for the commit of those transactions. To avoid that deadlock, each attempt
 * waits only briefly and is retried after a random delay.
 */
export const rewrite: Action = {
  note: invalidIndexNote,
  async run(session, command) {
    const { each = '', targets, sweep } = command.job;
    const lockTimeout = await session.lockTimeout();
    for (const target of targets ?? (sweep === undefined ? [] : await impliedTables(session, command.job.tag, sweep))) {
      const began = performance.now();
      for (;;) {
        const wait = between(SHORTEST_WAIT, LONGEST_WAIT);
        try {
          await session.runAsClient(`${each} ${target}`, { ...session.limits, lock: `${wait}ms` });
          break;
        } catch (error) {
          // Skip a table that was dropped after the list was read.
          if (error instanceof PgError && error.sqlstate === '42P01' && sweep !== undefined) break;
          const hasTimedOut = lockTimeout > 0 && performance.now() - began >= lockTimeout;
          if (!(error instanceof PgError) || error.sqlstate !== '55P03' || hasTimedOut) throw error;
          await pause(between(SHORTEST_WAIT / 4, LONGEST_WAIT / 2));
        }
      }
    }
  },
  undo: (session, _command, note) => invalidateAgain(session, note),
};
