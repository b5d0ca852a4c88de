/** The number of polls before the first pause. One or two usually suffice, and take less time than a timer would. */
const ASK_AT_ONCE = 10;
/** The pause between polls, in milliseconds. It doubles from FIRST_PAUSE up to LONGEST_PAUSE. */
const FIRST_PAUSE = 1;
const LONGEST_PAUSE = 100;

/** Returns the milliseconds to wait after the given number of unsuccessful polls. */
export function pauseAfter(asked: number): number {
  return asked < ASK_AT_ONCE ? 0 : Math.min(FIRST_PAUSE * 2 ** (asked - ASK_AT_ONCE), LONGEST_PAUSE);
}

/**
 * Waits until pg_locks shows all locks of a prepared transaction. PostgreSQL writes PREPARE to the WAL before it
 * transfers the locks from the backend. The transfer is complete when the backend has cleared its transaction ID
 * (PrepareTransaction in xact.c). That takes microseconds, unless PREPARE waits for a synchronous standby.
 */
export async function handedOver(isPreparing: () => Promise<boolean>): Promise<void> {
  for (let asked = 1; await isPreparing(); asked++) {
    const milliseconds = pauseAfter(asked);
    if (milliseconds > 0) await new Promise((resolve) => setTimeout(resolve, milliseconds));
  }
}
