import type { CommitConnection } from '../commit/committer.ts';
import type { DueCommit } from '../commit/core/commit-queue.ts';
import type { PgError } from '../runtime/errors.ts';
import { namesText } from '../commit/gid.ts';
import { lsn, type Gid, type LogIndex } from '../runtime/ids.ts';
import { faultPoint } from '../runtime/fault-points.ts';
import { literal } from '../runtime/sql-text.ts';
import { Backend } from '../wire/codes.ts';
import type { ServerConnection } from '../wire/connection.ts';
import type { HeldTransaction } from '../session/ports.ts';
import { CommitStatements, SET_UP } from './commit-statements.ts';
import type { HeldTransactions } from './held-transactions.ts';
import { lendOrigin, reclaimOrigin } from './lent-origins.ts';
import { FrontendWriter } from '../wire/frontend.ts';

/** Commits transactions in any order on other connections, whose origins stand at 0, and calls `done` with each. Undefined: there is none to be had now. */
export type CommitHelpers = (
  names: readonly Gid[],
  time: number,
  done: (gid: Gid) => void,
) => Promise<void> | undefined;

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
 * The connection that commits in one database. Its replication origin's position is the log index, which PostgreSQL stores
 * with the commit record: what is committed is known exactly after any crash (I7).
 */
export class OriginCommitConnection implements CommitConnection {
  readonly #connection: ServerConnection;
  readonly #origin: string;
  readonly #helpers: CommitHelpers;
  readonly #held: HeldTransactions;
  readonly #originLost: (error: Error) => void;
  readonly #writer = new FrontendWriter();
  readonly #statements = new CommitStatements();

  constructor({ connection, origin, helpers, held, originLost }: OriginCommitOptions) {
    this.#connection = connection;
    this.#origin = origin;
    this.#helpers = helpers;
    this.#held = held;
    this.#originLost = originLost;
  }

  /**
   * What is prepared here under one name goes in one pipeline. Of a group that is prepared member by member the last one goes with what follows, when all others are
   * committed: only it moves the origin on (docs/groups.md).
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
      const others = names.slice(0, -1);
      await (this.#helpers(others, time, memberDone) ?? this.#commitOthers(others, time, memberDone));
      faultPoint('coordinator.group.begun');
    }
    if (from < entries.length) await this.#commitLast(entries.slice(from), done);
  }

  /** PostgreSQL lets one session at a time have the origin: the one that holds the transaction has it for its COMMIT. */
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

  #commitOthers(names: readonly Gid[], time: number, done: (gid: Gid) => void): Promise<void> {
    this.#statements.beforeMembers(this.#writer, time);
    for (const name of names) this.#writer.run(`COMMIT PREPARED ${literal(name)}`).flush();
    return this.#send((statement) => {
      if (statement >= STATEMENTS) done(names[statement - STATEMENTS]);
    });
  }

  /** One pipeline with a single Sync, so that the first error stops all that follows. */
  #commitLast(entries: readonly DueCommit[], done: (index: LogIndex) => void): Promise<void> {
    for (const { index, gid, members, names, time } of entries) {
      const last = names[names.length - 1];
      this.#statements.beforeEntry(this.#writer, index, time, last === gid ? undefined : namesText(gid, members));
      this.#writer.run(`COMMIT PREPARED ${literal(last)}`);
      // Without it the answers would wait for the Sync, and the first client for the last commit.
      if (entries.length > 1) this.#writer.flush();
    }
    return this.#send((statement) => {
      if (statement % STATEMENTS === 0) done(entries[statement / STATEMENTS - 1].index);
    });
  }

  /** `completed` is called with the number of each statement that is done. */
  #send(completed: (statement: number) => void): Promise<void> {
    this.#writer.sync();
    return new Promise((resolve, reject) => {
      let statement = 0;
      this.#connection.request(this.#writer.take(), {
        message: (type) => {
          if (type === Backend.commandComplete) completed(++statement);
        },
        done: (error: PgError | undefined) => (error === undefined ? resolve() : reject(error)),
      });
    });
  }
}

/** Of each commit: BEGIN, the position, COMMIT, COMMIT PREPARED. */
const STATEMENTS = SET_UP + 1;
