import type { CommitConnection } from '../../commit/committer.ts';
import type { DueCommit } from '../../commit/core/commit-queue.ts';
import { faultPoint } from '../../runtime/fault-points.ts';
import { lsn, type Gid, type LogIndex } from '../../runtime/ids.ts';
import type { UnpreparedTransaction } from '../../ports/commits.ts';
import type { ServerConnection } from '../../postgres/connection.ts';
import { CommitDelay } from './commit-delay.ts';
import { CommitStatements, type GroupMembers } from './commit-statements.ts';
import type { UnpreparedTransactions } from './unprepared-transactions.ts';
import { lendOrigin, reclaimOrigin } from './lent-origins.ts';

/** Commits some of a group's transactions on an apply session, without advancing that session's replication origin. */
export type CommitHelper = (members: GroupMembers) => Promise<void>;

/**
 * Returns a helper for each apply session that is idle now. The caller must use them at once. Waiting for a busy
 * session could deadlock, because its replay may be waiting for the locks of the transactions to be committed.
 */
export type CommitHelpers = () => readonly CommitHelper[];

export interface OriginCommitOptions {
  /** A connection that has already set up the replication origin `origin`. */
  readonly connection: ServerConnection;
  readonly origin: string;
  readonly helpers: CommitHelpers;
  readonly unprepared: UnpreparedTransactions;
  /**
   * Called if the replication origin was lent to a client's session for a COMMIT, and was not taken back. The origin's
   * position is then unreliable until the proxy reconnects.
   */
  readonly originLost: (error: Error) => void;
}

/**
 * The connection that commits in one database. It sets its replication origin's position to the log index, and
 * PostgreSQL stores that position in the commit record. So the committed entries are known exactly after a crash (I7).
 */
export class OriginCommitConnection implements CommitConnection {
  readonly #connection: ServerConnection;
  readonly #origin: string;
  readonly #helpers: CommitHelpers;
  readonly #unprepared: UnpreparedTransactions;
  readonly #originLost: (error: Error) => void;
  readonly #statements: CommitStatements;
  readonly #delay = new CommitDelay();

  constructor({ connection, origin, helpers, unprepared, originLost }: OriginCommitOptions) {
    this.#connection = connection;
    this.#statements = new CommitStatements(connection);
    this.#origin = origin;
    this.#helpers = helpers;
    this.#unprepared = unprepared;
    this.#originLost = originLost;
  }

  /**
   * Commits log entries in order, and pipelines consecutive entries where possible.
   *
   * The entry of a group can consist of several prepared transactions. All but the last of them are committed first,
   * outside the pipeline. Only the commit of the last advances the replication origin (docs/internals/groups.md).
   */
  async commit(
    entries: readonly DueCommit[],
    done: (index: LogIndex) => void,
    memberDone: (gid: Gid) => void,
  ): Promise<void> {
    let from = 0;
    for (const [at, entry] of entries.entries()) {
      const { names, time } = entry;
      const unprepared = this.#unprepared.get(entry.gid);
      if (names.length === 1 && unprepared === undefined) continue;
      if (at > from) await this.#commitLast(entries.slice(from, at), done);
      from = at;
      if (unprepared !== undefined) {
        await this.#commitUnprepared(entry, unprepared);
        done(entry.index);
        from += 1;
        continue;
      }
      await this.#commitOthers(names.slice(0, -1), time, memberDone);
      faultPoint('coordinator.group.begun');
    }
    if (from < entries.length) await this.#commitLast(entries.slice(from), done);
  }

  /**
   * Commits an unprepared transaction in its client's session. Only one session at a time can use a replication origin,
   * so the committer lends its origin to that session for the COMMIT.
   */
  async #commitUnprepared({ gid, index, time }: DueCommit, unprepared: UnpreparedTransaction): Promise<void> {
    const position = lsn(BigInt(index));
    try {
      const seal = await lendOrigin(this.#connection, this.#origin, unprepared.xid, position);
      faultPoint('coordinator.origin.lent');
      await this.#unprepared.commit(gid, unprepared, { name: this.#origin, position, time: time / 1000, seal });
      await reclaimOrigin(this.#connection, this.#origin);
    } catch (error) {
      this.#originLost(error as Error);
      throw error;
    }
  }

  /**
   * Commits a group's transactions on several sessions in parallel, so that they share WAL flushes. After an error,
   * this waits for all sessions before it rejects.
   */
  async #commitOthers(names: readonly Gid[], time: number, done: (gid: Gid) => void): Promise<void> {
    const own: CommitHelper = (members) => this.#statements.commitMembers(members);
    const sessions = [own, ...this.#helpers()].slice(0, names.length);
    const delay = sessions.length > 1 ? this.#delay.microseconds : 0;
    const shares = sessions.map((commit, i) =>
      commit({ names: names.filter((_name, at) => at % sessions.length === i), time, delay, done }),
    );
    for (const result of await Promise.allSettled(shares)) if (result.status === 'rejected') throw result.reason;
  }

  async #commitLast(entries: readonly DueCommit[], done: (index: LogIndex) => void): Promise<void> {
    const begun = performance.now();
    await this.#statements.commitEntries(entries, done);
    this.#delay.record((performance.now() - begun) / entries.length);
  }
}
