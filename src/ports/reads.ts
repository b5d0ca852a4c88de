import type { PgError } from '../runtime/errors.ts';
import type { LogIndex } from '../runtime/ids.ts';
import type { TableFilter } from '../sql/table-filter.ts';

/**
 * How fresh a session's reads must be (docs/reference/reads.md):
 *
 * - `local`: a read sees whatever any client has seen or been told, and asks no other node for that as a rule.
 * - `session`: the same, and each commit gives the client a token that makes another node wait for that commit.
 * - `strict`: a read sees every transaction that was decided before the read began.
 */
export type ReadLevel = 'local' | 'session' | 'strict';

export const READ_LEVELS: readonly ReadLevel[] = ['local', 'session', 'strict'];

export interface ReadNeeds {
  /** Whether the read must see every transaction that was decided before the call of `Reads.wait`. */
  readonly strict: boolean;
  /** The log index up to which this node must have committed before the read. */
  readonly after: LogIndex | undefined;
  /** If set, the read waits only until `Reads.provenUntil` is after the call, or the node refuses writes. */
  readonly proof?: true;
  /** If set, the read waits only for the commits that are in flight now, or until the node refuses writes. */
  readonly inFlight?: true;
}

export interface ReadWait {
  /** Undefined until the wait is over. An error can be sent to the client unchanged. */
  readonly result: 'ready' | PgError | undefined;
  /** Ends the wait with error 57014 (query_canceled). */
  cancel(): void;
}

export interface Reads {
  /** The default read level, for sessions that do not set their own. */
  readonly level: ReadLevel;
  /**
   * The time until which this node cannot have been excluded, on the clock of performance.now(). On a follower, the
   * time until which its data is at most `follower.max_lag` old.
   */
  readonly provenUntil: number;
  /** Whether another member may show a commit that this member does not show yet. */
  readonly hasCommitsInFlight: boolean;
  /** The tables that those commits change. */
  readonly tablesInFlight: TableFilter;
  /**
   * Starts to wait until this node satisfies `needs`. `wake` is called when `result` is set, possibly synchronously.
   */
  wait(needs: ReadNeeds, wake: () => void): ReadWait;
  /**
   * Returns a value for `multimaster.read_after`, with which a read on another node waits until that node has committed
   * up to `index`. Without `index`, the read waits for every commit that may be visible on this node.
   */
  token(index?: LogIndex): string;
  /** Returns the token's log index, or undefined if the text is not a token of this cluster. */
  parseToken(text: string): LogIndex | undefined;
}

/** Waits until this node satisfies `needs`. `onStart` receives the wait, so that it can be canceled. */
export async function awaitRead(
  reads: Reads,
  needs: ReadNeeds,
  onStart?: (wait: ReadWait) => void,
): Promise<'ready' | PgError> {
  let wake = (): void => undefined;
  const wait = reads.wait(needs, () => wake());
  onStart?.(wait);
  while (wait.result === undefined) await new Promise<void>((woken) => (wake = woken));
  return wait.result;
}
