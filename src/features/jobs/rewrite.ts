import { setTimeout as sleep } from 'node:timers/promises';
import { PgError } from '../../runtime/errors.ts';
import type { Action } from './action.ts';
import { clusteringNote, restoreClustering } from './clustering.ts';
import { invalidateAgain, invalidIndexNote } from './invalid-indexes.ts';
import { impliedTables, partitionedTables } from './sweep.ts';

/**
 * Bounds in milliseconds for the random lock_timeout of each attempt to rewrite a table. When the attempt times out,
 * the sessions that are queued behind its lock request can proceed.
 */
const SHORTEST_WAIT = 200;
const LONGEST_WAIT = 1000;

const between = (from: number, to: number): number => Math.round(from + Math.random() * (to - from));

/**
 * Runs VACUUM FULL, CLUSTER or REINDEX one table at a time.
 *
 * Waiting for the table's lock can deadlock across nodes. On this node, a transaction's replay queues behind the job's
 * lock request, so the transaction cannot commit. On another node, the job waits for that same transaction. Each
 * attempt therefore waits only briefly, and is retried after a random delay.
 */
export const rewrite: Action = {
  async note(session, command) {
    const { job } = command;
    const note = await invalidIndexNote(session, command);
    const target = job.tag === 'CLUSTER' ? job.targets?.at(0) : undefined;
    return target === undefined ? note : { ...note, ...(await clusteringNote(session, target)) };
  },
  async run(session, command) {
    const { each = '', targets, sweep } = command.job;
    const lockTimeout = await session.lockTimeout();
    const tables = targets ?? (sweep === undefined ? [] : await impliedTables(session, command.job.tag, sweep));
    const parents = sweep?.analyzes === true ? await partitionedTables(session) : [];
    for (const sql of [...tables.map((table) => `${each} ${table}`), ...parents.map((table) => `ANALYZE ${table}`)]) {
      const began = performance.now();
      for (;;) {
        const wait = between(SHORTEST_WAIT, LONGEST_WAIT);
        try {
          await session.runAsClient(sql, { ...session.limits, lock: `${wait}ms` });
          break;
        } catch (error) {
          // Skip a table that was dropped after the list was read.
          if (error instanceof PgError && error.sqlstate === '42P01' && sweep !== undefined) break;
          const hasTimedOut = lockTimeout > 0 && performance.now() - began >= lockTimeout;
          if (!(error instanceof PgError) || error.sqlstate !== '55P03' || hasTimedOut) throw error;
          await sleep(between(SHORTEST_WAIT / 4, LONGEST_WAIT / 2));
        }
      }
    }
  },
  async undo(session, _command, note) {
    await invalidateAgain(session, note);
    await restoreClustering(session, note);
  },
};
