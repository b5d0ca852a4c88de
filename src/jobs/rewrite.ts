import { PgError } from '../runtime/errors.ts';
import type { Action } from './action.ts';
import { invalidateAgain, noteInvalid } from './invalid-indexes.ts';
import { sweptTables } from './sweep.ts';

/**
 * Milliseconds for which it stands in the queue for a table's lock, and then lets others by: a random time between the
 * two, each time.
 */
const SHORTEST_WAIT = 200;
const LONGEST_WAIT = 1000;

const between = (from: number, to: number): number => Math.round(from + Math.random() * (to - from));
const pause = (milliseconds: number): Promise<void> => new Promise((resolve) => setTimeout(resolve, milliseconds));

/**
 * VACUUM FULL and its relatives, table by table. A node that stands in the queue for a table holds up the replays
 * behind it, and with them commits that another node's rewrite may wait for: so nobody waits for long, and each tries
 * again at another time.
 */
export const rewrite: Action = {
  note: noteInvalid,
  async run(session, command) {
    const { each = '', targets, sweep } = command.job;
    const patience = await session.lockTimeout();
    for (const target of targets ?? (sweep === undefined ? [] : await sweptTables(session, command.job.tag, sweep))) {
      const began = performance.now();
      for (;;) {
        const wait = between(SHORTEST_WAIT, LONGEST_WAIT);
        try {
          await session.runAsClient(`${each} ${target}`, { ...session.limits, lock: `${wait}ms` });
          break;
        } catch (error) {
          // Dropped since the tables were looked up.
          if (error instanceof PgError && error.sqlstate === '42P01' && sweep !== undefined) break;
          const isLate = patience > 0 && performance.now() - began >= patience;
          if (!(error instanceof PgError) || error.sqlstate !== '55P03' || isLate) throw error;
          await pause(between(SHORTEST_WAIT / 4, LONGEST_WAIT / 2));
        }
      }
    }
  },
  undo: (session, _command, note) => invalidateAgain(session, note),
};
