/** The number of polls before the first pause. One or two usually suffice, and take less time than a timer would. */
const IMMEDIATE_POLLS = 10;
/** The pause between polls, in milliseconds. It doubles from FIRST_PAUSE up to LONGEST_PAUSE. */
const FIRST_PAUSE = 1;
const LONGEST_PAUSE = 100;

/** Returns the milliseconds to wait after the given number of unsuccessful polls. */
export function pauseAfter(polls: number): number {
  return polls < IMMEDIATE_POLLS ? 0 : Math.min(FIRST_PAUSE * 2 ** (polls - IMMEDIATE_POLLS), LONGEST_PAUSE);
}

/**
 * Waits until pg_locks shows all locks of a prepared transaction. PostgreSQL writes PREPARE to the WAL before it
 * transfers the locks from the backend. The transfer is complete when the backend has cleared its transaction ID
 * (PrepareTransaction in xact.c). That takes microseconds, unless PREPARE waits for a synchronous standby.
 */
export async function waitForLockTransfer(isPreparing: () => Promise<boolean>): Promise<void> {
  for (let polls = 1; await isPreparing(); polls++) {
    const milliseconds = pauseAfter(polls);
    if (milliseconds > 0) await new Promise((resolve) => setTimeout(resolve, milliseconds));
  }
}
