import { setTimeout as sleep } from 'node:timers/promises';
import type { ControlClient } from '../../postgres/control-client.ts';
import { errorCode } from '../../postgres/errors.ts';
import type { TableChange } from './protocol.ts';

/** Milliseconds for which one attempt waits for the tables, and for which the writers then run undisturbed. */
const LOCK_WAIT = 400;
const ATTEMPTS = 25;

/**
 * The lock timeout in milliseconds while a table is locked. It is below an apply session's deadlock_timeout, so that a
 * deadlock ends the repair's attempt and not a writer's transaction.
 */
const SHORT_WAIT = 10;

/** The SQLSTATEs of a lock timeout and a deadlock. */
export const LOCK_FAILURES = ['55P03', '40P01'];

/**
 * Begins a transaction, and locks the tables to be changed. Writers are locked out only if rows are both deleted and
 * inserted: a concurrent UPDATE would skip the deleted version of a row, and not see the inserted one.
 */
export async function beginLocked(client: ControlClient, changes: readonly TableChange[]): Promise<void> {
  const replaces = changes.some((one) => one.deleted.length > 0) && changes.some((one) => one.inserted.length > 0);
  let tables = changes.map(({ table }) => table.name);
  for (let attempt = 1; attempt <= ATTEMPTS; attempt++) {
    await client.ask(`BEGIN; SET CONSTRAINTS ALL IMMEDIATE; SET LOCAL lock_timeout = ${LOCK_WAIT};
      LOCK TABLE multimaster.schema_names, multimaster.type_names IN ROW SHARE MODE`);
    const busy = await lockAll(client, tables, replaces ? 'EXCLUSIVE' : 'ROW EXCLUSIVE');
    if (busy === undefined) return;
    await client.ask('ROLLBACK');
    tables = [busy, ...tables.filter((table) => table !== busy)];
    await sleep(LOCK_WAIT);
  }
  throw new Error(
    `could not lock ${tables[0]}, because transactions keep writing it: ` +
      'run the command again when the long transactions have ended',
  );
}

/**
 * Locks the tables, or returns one that is busy. Only the first lock is awaited in PostgreSQL's queue. The others are
 * polled, because a wait could deadlock with a writer that uses the tables in another order.
 */
async function lockAll(client: ControlClient, tables: readonly string[], mode: string): Promise<string | undefined> {
  const deadline = performance.now() + LOCK_WAIT;
  for (const [at, table] of tables.entries()) {
    while (!(await tryLock(client, `LOCK TABLE ONLY ${table} IN ${mode} MODE${at === 0 ? '' : ' NOWAIT'}`))) {
      if (performance.now() > deadline) return table;
      await sleep(1);
    }
  }
  await client.ask(`SET LOCAL lock_timeout = ${SHORT_WAIT}`);
  return undefined;
}

async function tryLock(client: ControlClient, statement: string): Promise<boolean> {
  try {
    await client.ask(`SAVEPOINT one; ${statement}; RELEASE one`);
    return true;
  } catch (error) {
    if (!LOCK_FAILURES.includes(errorCode(error))) throw error;
    await client.ask('ROLLBACK TO one; RELEASE one');
    return false;
  }
}
