import type { DecidedCommit } from '../../commit/core/commit-queue.ts';
import type { Gid, LogIndex } from '../../runtime/ids.ts';
import { DroppedDatabase, type HistoryClient } from './history-client.ts';
import { ANSWER_SIZE, POLL_INTERVAL, RETRY_DELAY, type CatchUpState } from './history-fetcher.ts';

export interface GapFillerOptions {
  /** Returns the keys that identify this node's databases in the decision log. */
  readonly databases: () => readonly string[];
  readonly history: HistoryClient;
  readonly gapFilled: (from: LogIndex, to: LogIndex, entries: readonly DecidedCommit[]) => void;
}

/** The key of a gap in CatchUpProblems. All other keys identify databases. */
const GAP = '';

/** Asks donors which transactions were committed in a part of the decision log that has been compacted away. */
export class GapFiller {
  readonly #options: GapFillerOptions;
  readonly #state: CatchUpState;

  constructor(options: GapFillerOptions, state: CatchUpState) {
    this.#options = options;
    this.#state = state;
  }

  /** Passes the commits between two log indexes to `gapFilled`. Retries until donors have supplied them. */
  async fill(from: LogIndex, to: LogIndex): Promise<void> {
    const { gapFilled } = this.#options;
    while (!this.#state.lifecycle.isStopped()) {
      try {
        const databases = await this.#databasesSince(from);
        const found = await Promise.all(databases.map((database) => this.#headers(database, from, to)));
        const entries = found.flat().sort((a, b) => a.index - b.index);
        this.#state.problems.resolved(GAP);
        let before = from;
        gapFilled(
          from,
          to,
          entries.map((entry) => {
            const dependsOn = before;
            before = entry.index;
            return { ...entry, dependsOn };
          }),
        );
        return;
      } catch (error) {
        this.#state.readFailed(GAP, 'no donor could supply the missing log entries', { from, to }, error as Error);
        await this.#state.lifecycle.sleep(RETRY_DELAY);
      }
    }
  }

  /** Returns the keys of this node's databases, and of the databases created while it was away. */
  async #databasesSince(after: LogIndex): Promise<readonly string[]> {
    const own = this.#options.databases();
    const question = { database: own[0], after, limit: 1, headersOnly: true, fresh: true };
    const { databases = [] } = await this.#options.history.read(question);
    return [...new Set([...own, ...databases])];
  }

  async #headers(database: string, from: LogIndex, to: LogIndex): Promise<Omit<DecidedCommit, 'dependsOn'>[]> {
    const entries = new Map<LogIndex, Omit<DecidedCommit, 'dependsOn'>>();
    let after = from;
    let fresh = true;
    // Poll until the donor reaches `to`. It may not have committed all entries yet, and may commit them out of log
    // order.
    while (after < to && !this.#state.lifecycle.isStopped()) {
      const answer = await this.#options.history
        .read({ database, after, limit: ANSWER_SIZE, headersOnly: true, fresh })
        .catch((error: unknown) => {
          if (!(error instanceof DroppedDatabase)) throw error;
        });
      // The database was dropped, so its transactions are not needed.
      if (answer === undefined) return [];
      fresh = false;
      const { pieces } = answer;
      for (const { index, gid, members, time, after: passed } of pieces) {
        after = Math.max(after, passed ?? index) as LogIndex;
        if (index > to) continue;
        entries.set(index, {
          index,
          gid: (gid ?? '') as Gid,
          database,
          time: time ?? 0,
          notify: false,
          ...(members !== undefined && { members: members as readonly Gid[] }),
        });
      }
      after = answer.after ?? after;
      if (pieces.length === 0) await this.#state.lifecycle.sleep(POLL_INTERVAL);
      else if (this.#state.problems.problem === undefined) this.#state.stallTimer.progressed();
    }
    return [...entries.values()];
  }
}
