import type { DueCommit } from '../../commit/core/commit-queue.ts';
import { namesText } from '../../commit/gid.ts';
import { GROUP_PREFIX } from '../../postgres/message-prefixes.ts';
import { formatLsn, lsn, type Gid, type LogIndex } from '../../runtime/ids.ts';
import { literal } from '../../runtime/sql-text.ts';
import { Backend } from '../../wire/codes.ts';
import type { ServerConnection } from '../../postgres/connection.ts';
import { FrontendWriter } from '../../wire/frontend.ts';
import { SET_POSITION } from './origins.ts';

/**
 * A prepared transaction's rows are counted by the backend that commits it. That one would keep its counts for up to
 * ten seconds, whatever the client does: so an ANALYZE that follows a load would have them added to its own once more.
 */
const FLUSH_COUNTS = 'pg_catalog.pg_stat_force_next_flush()';

/** A session that commits a prepared transaction is nobody's sibling, as it has no transaction id. NULL resets. */
const setDelay = (delay: string, siblings: string): string =>
  `pg_catalog.set_config('commit_delay', ${delay}, false), pg_catalog.set_config('commit_siblings', ${siblings}, false)`;

const TEXTS = {
  begin: 'BEGIN',
  member: `SELECT ${SET_POSITION}`,
  delayed: `SELECT ${SET_POSITION}, ${setDelay('$3', `'0'`)}`,
  undelayed: `SELECT ${setDelay('NULL', 'NULL')}`,
  entry: `SELECT ${SET_POSITION}, ${FLUSH_COUNTS}`,
  // Written at once, not with a transaction: so before the COMMIT PREPARED behind it.
  group: `SELECT ${SET_POSITION}, ${FLUSH_COUNTS}, pg_catalog.pg_logical_emit_message(false, '${GROUP_PREFIX}', $3::pg_catalog.text)`,
  commit: 'COMMIT',
};

/** Statements before COMMIT PREPARED. */
const SET_UP = 3;

/** Members of a group, none of them its last. */
export interface Members {
  readonly names: readonly Gid[];
  /**
   * Milliseconds of the decision. Without it PostgreSQL would give all that a session commits the time of its first
   * commit.
   */
  readonly time: number;
  /** Microseconds; see commit-delay.ts. */
  readonly delay: number;
  /** Called with each as it is committed. */
  readonly done: (gid: Gid) => void;
}

/**
 * COMMIT PREPARED on one session that has a replication origin, each with its position and its time. A call is one
 * pipeline with a single Sync, so that the first error stops all that follows.
 */
export class CommitStatements {
  readonly #connection: ServerConnection;
  readonly #writer = new FrontendWriter();
  #isParsed = false;

  constructor(connection: ServerConnection) {
    this.#connection = connection;
  }

  /** At position 0, which says that they belong to a log entry that is not committed yet (history/group-parts.ts). */
  commitMembers({ names, time, delay, done }: Members): Promise<void> {
    const values = ['0/0', String(time / 1000)];
    if (delay === 0) this.#setUp('member', values);
    else this.#setUp('delayed', [...values, String(delay)]);
    for (const [at, name] of names.entries()) this.#commit(name, at < names.length - 1);
    if (delay > 0) this.#writer.bind('undelayed', []).execute();
    return this.#send((statement) => {
      if (statement > SET_UP && statement <= SET_UP + names.length) done(names[statement - SET_UP - 1]);
    });
  }

  /** Of each entry the last name, with the entry's index for its position. */
  commitEntries(entries: readonly DueCommit[], done: (index: LogIndex) => void): Promise<void> {
    for (const [at, { index, gid, members, names, time }] of entries.entries()) {
      const last = names[names.length - 1];
      const values = [formatLsn(lsn(BigInt(index))), String(time / 1000)];
      if (last === gid) this.#setUp('entry', values);
      else this.#setUp('group', [...values, namesText(gid, members)]);
      this.#commit(last, at < entries.length - 1);
    }
    return this.#send((statement) => {
      if (statement % (SET_UP + 1) === 0) done(entries[statement / (SET_UP + 1) - 1].index);
    });
  }

  /**
   * COMMIT PREPARED may not follow another statement in a pipeline unless that ended its transaction, hence BEGIN and
   * COMMIT around the call. Prepared once: parsing them for every commit costs a tenth of all that PostgreSQL does for
   * it.
   */
  #setUp(name: keyof typeof TEXTS, values: readonly string[]): void {
    const writer = this.#writer;
    if (!this.#isParsed) for (const [its, sql] of Object.entries(TEXTS)) writer.parse(its, sql);
    this.#isParsed = true;
    const parameters = values.map((value) => Buffer.from(value));
    writer.bind('begin', []).execute().bind(name, parameters).execute().bind('commit', []).execute();
  }

  #commit(name: Gid, hasNext: boolean): void {
    this.#writer.run(`COMMIT PREPARED ${literal(name)}`);
    // Without it the answers would wait for the Sync, and the first client for the last commit.
    if (hasNext) this.#writer.flush();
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
        done: (error) => (error === undefined ? resolve() : reject(error)),
      });
    });
  }
}
