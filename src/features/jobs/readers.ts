import { setTimeout as sleep } from 'node:timers/promises';
import type { Logger } from '../../runtime/log.ts';

/** The clients of a follower. All later commits wait for a job there, so it prevails over them as a replay does. */
export interface Readers {
  /** Whether the replay has waited for `follower.max_replay_delay`. */
  readonly areOverdue: () => boolean;
  /** Aborts the readers for which this backend is waiting. */
  readonly abortBefore: (pid: number) => Promise<void>;
}

/** In milliseconds. It is below the shortest wait of a table's rewrite (rewrite.ts). */
const POLL_INTERVAL = 100;

/** Aborts the overdue readers that block a job, until its work has ended. Never rejects. */
export async function abortOverdueReaders(
  readers: Readers,
  work: { readonly pid: number | undefined; readonly done: Promise<unknown> },
  log: Logger,
): Promise<void> {
  const ended = new AbortController();
  void Promise.allSettled([work.done]).then(() => ended.abort());
  while (!ended.signal.aborted) {
    if (work.pid !== undefined && readers.areOverdue())
      await readers
        .abortBefore(work.pid)
        .catch((error: unknown) => log.warn({ err: error }, 'could not query the locks that a job waits for'));
    await sleep(POLL_INTERVAL, undefined, { ref: false });
  }
}
