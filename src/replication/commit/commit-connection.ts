import type { CommitConnection } from '../../commit/committer.ts';
import type { DueCommit } from '../../commit/core/commit-queue.ts';
import { faultPoint } from '../../runtime/fault-points.ts';
import { lsn, type Gid, type LogIndex } from '../../runtime/ids.ts';
import type { HeldTransaction } from '../../ports/commits.ts';
import type { ServerConnection } from '../../postgres/connection.ts';
import { CommitDelay } from './commit-delay.ts';
import { CommitStatements, type Members } from './commit-statements.ts';
import type { HeldTransactions } from './held-transactions.ts';
import { lendOrigin, reclaimOrigin } from './lent-origins.ts';

/** Commits on another session, whose origin stands at 0. */
export type CommitHelper = (members: Members) => Promise<void>;

/**
 * Those that have nothing to do now, to be called at once: waiting for another could last until the group is committed.
 */
export type CommitHelpers = () => readonly CommitHelper[];

export interface OriginCommitOptions {
  /** Holds the origin already. */
  readonly connection: ServerConnection;
  readonly origin: string;
  readonly helpers: CommitHelpers;
  readonly held: HeldTransactions;
  /** The origin was lent and has not come back: nobody may believe its position before all is connected anew. */
  readonly originLost: (error: Error) => void;
}

/**
 * The connection that commits in one database. Its replication origin's position is the log index, which PostgreSQL
 * stores with the commit record: what is committed is known exactly after any crash (I7).
 */
export class OriginCommitConnection implements CommitConnection {
  readonly #connection: ServerConnection;
  readonly #origin: string;
  readonly #helpers: CommitHelpers;
  readonly #held: HeldTransactions;
  readonly #originLost: (error: Error) => void;
  readonly #statements: CommitStatements;
  readonly #delay = new CommitDelay();

  constructor({ connection, origin, helpers, held, originLost }: OriginCommitOptions) {
    this.#connection = connection;
    this.#statements = new CommitStatements(connection);
    this.#origin = origin;
    this.#helpers = helpers;
    this.#held = held;
    this.#originLost = originLost;
  }

  /**
   * What is prepared here under one name goes in one pipeline. Of a group that is prepared member by member the last
   * one goes with what follows, when all others are committed: only it moves the origin on (docs/internals/groups.md).
   */
  async commit(
    entries: readonly DueCommit[],
    done: (index: LogIndex) => void,
    memberDone: (gid: Gid) => void,
  ): Promise<void> {
    let from = 0;
    for (const [at, entry] of entries.entries()) {
      const { names, time } = entry;
      const held = this.#held.get(entry.gid);
      if (names.length === 1 && held === undefined) continue;
      if (at > from) await this.#commitLast(entries.slice(from, at), done);
      from = at;
      if (held !== undefined) {
        await this.#commitHeld(entry, held);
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
   * PostgreSQL lets one session at a time have the origin: the one that holds the transaction has it for its COMMIT.
   */
  async #commitHeld({ gid, index, time }: DueCommit, held: HeldTransaction): Promise<void> {
    const position = lsn(BigInt(index));
    try {
      const seal = await lendOrigin(this.#connection, this.#origin, held.xid, position);
      faultPoint('coordinator.origin.lent');
      await this.#held.commit(gid, held, { name: this.#origin, position, time: time / 1000, seal });
      await reclaimOrigin(this.#connection, this.#origin);
    } catch (error) {
      this.#originLost(error as Error);
      throw error;
    }
  }

  /**
   * Side by side, so that PostgreSQL writes several to the disk at once. Nothing is under way any more when it rejects.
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
    this.#delay.took((performance.now() - begun) / entries.length);
  }
}
