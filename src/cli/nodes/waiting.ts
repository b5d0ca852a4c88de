import { poll } from '../dev/poll.ts';
import type { Print } from '../progress.ts';

export const POLL_INTERVAL_MS = 200;

/** Polls until `obstacle` returns null, and prints each new obstacle. An error counts as one. */
export async function untilClear(
  what: string,
  obstacle: () => Promise<string | null>,
  timeoutMs: number,
  print: Print,
): Promise<void> {
  let last: string | undefined;
  const isClear = async (): Promise<boolean> => {
    const now = await obstacle().catch((error: unknown) => (error as Error).message);
    if (now === null) return true;
    if (now !== last) print(`waiting: ${now}`);
    last = now;
    return false;
  };
  await poll(what, isClear, { timeoutMs, everyMs: POLL_INTERVAL_MS, describe: () => last });
}
