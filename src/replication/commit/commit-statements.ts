import type { DueCommit } from '../../commit/core/commit-queue.ts';
import { formatGidList } from '../../commit/gid.ts';
import { GROUP_PREFIX } from '../../postgres/message-prefixes.ts';
import { formatLsn, lsn, type Gid, type LogIndex } from '../../runtime/ids.ts';
import { literal } from '../../runtime/sql-text.ts';
import { Backend } from '../../wire/codes.ts';
import type { ServerConnection } from '../../postgres/connection.ts';
import { FrontendWriter } from '../../wire/frontend.ts';
import { SET_POSITION } from './origins.ts';

/**
 * Flushes the table statistics at once. The backend that runs COMMIT PREPARED adds the transaction's row counts to its
 * local statistics, and would otherwise publish them up to ten seconds later. If a client ran ANALYZE meanwhile, the
 * rows would be counted twice.
 */
const FLUSH_COUNTS = 'pg_catalog.pg_stat_force_next_flush()';

/**
 * Returns SQL that sets commit_delay and commit_siblings; NULL resets them. PostgreSQL applies the delay only if at
 * least commit_siblings other sessions have a transaction ID. A session that runs COMMIT PREPARED has none, so
 * commit_siblings must be 0.
 */
const setDelay = (delay: string, siblings: string): string =>
  `pg_catalog.set_config('commit_delay', ${delay}, false),
     pg_catalog.set_config('commit_siblings', ${siblings}, false)`;

const TEXTS = {
  begin: 'BEGIN',
  member: `SELECT ${SET_POSITION}`,
  delayed: `SELECT ${SET_POSITION}, ${setDelay('$3', `'0'`)}`,
  undelayed: `SELECT ${setDelay('NULL', 'NULL')}`,
  entry: `SELECT ${SET_POSITION}, ${FLUSH_COUNTS}`,
  // The message is non-transactional, so it is in the WAL before the COMMIT PREPARED that follows.
  group: `SELECT ${SET_POSITION}, ${FLUSH_COUNTS},
    pg_catalog.pg_logical_emit_message(false, '${GROUP_PREFIX}', $3::pg_catalog.text)`,
  commit: 'COMMIT',
};

/** The number of statements that `#setUp` sends before COMMIT PREPARED. */
const SET_UP = 3;

/** Some of a group's transactions, to be committed on one session. The group's last transaction is never among them. */
export interface GroupMembers {
  readonly names: readonly Gid[];
  /**
   * The time of the decision in milliseconds, used as the commit timestamp. Without it, PostgreSQL would give every
   * commit of a session the timestamp of the session's first commit.
   */
  readonly time: number;
  /** The value of commit_delay in microseconds; see commit-delay.ts. */
  readonly delay: number;
  /** Called for each transaction as soon as it is committed. */
  readonly done: (gid: Gid) => void;
}

/**
 * Runs COMMIT PREPARED on a session that has a replication origin, and sets the origin's position and timestamp for
 * each commit. Each call sends one pipeline with a single Sync, so that an error skips all later commits.
 */
export class CommitStatements {
  readonly #connection: ServerConnection;
  readonly #writer = new FrontendWriter();
  #isParsed = false;

  constructor(connection: ServerConnection) {
    this.#connection = connection;
  }

  /**
   * Commits transactions of a group, with 0 as the replication origin's position. To readers of the WAL, position 0
   * means that more transactions of the same log entry follow (history/group-parts.ts).
   */
  commitMembers({ names, time, delay, done }: GroupMembers): Promise<void> {
    const values = ['0/0', String(time / 1000)];
    if (delay === 0) this.#setUp('member', values);
    else this.#setUp('delayed', [...values, String(delay)]);
    for (const [at, name] of names.entries()) this.#commit(name, at < names.length - 1);
    if (delay > 0) this.#writer.bind('undelayed', []).execute();
    return this.#send((statement) => {
      if (statement > SET_UP && statement <= SET_UP + names.length) done(names[statement - SET_UP - 1]);
    });
  }

  /**
   * Commits one prepared transaction for each log entry, and advances the replication origin to the entry's index. If
   * an entry has several, this commits the last; `commitMembers` commits the others.
   */
  commitEntries(entries: readonly DueCommit[], done: (index: LogIndex) => void): Promise<void> {
    for (const [at, { index, gid, members, names, time }] of entries.entries()) {
      const last = names[names.length - 1];
      const values = [formatLsn(lsn(BigInt(index))), String(time / 1000)];
      if (last === gid) this.#setUp('entry', values);
      else this.#setUp('group', [...values, formatGidList(gid, members)]);
      this.#commit(last, at < entries.length - 1);
    }
    return this.#send((statement) => {
      if (statement % (SET_UP + 1) === 0) done(entries[statement / (SET_UP + 1) - 1].index);
    });
  }

  /**
   * Adds the statement that sets the replication origin's position. It gets its own BEGIN and COMMIT, because COMMIT
   * PREPARED cannot run inside a pipeline's implicit transaction.
   *
   * The statements are prepared once, because parsing them each time would take a tenth of PostgreSQL's work for a
   * commit.
   */
  #setUp(name: keyof typeof TEXTS, values: readonly string[]): void {
    const writer = this.#writer;
    if (!this.#isParsed) for (const [statementName, sql] of Object.entries(TEXTS)) writer.parse(statementName, sql);
    this.#isParsed = true;
    const parameters = values.map((value) => Buffer.from(value));
    writer.bind('begin', []).execute().bind(name, parameters).execute().bind('commit', []).execute();
  }

  #commit(name: Gid, hasNext: boolean): void {
    this.#writer.run(`COMMIT PREPARED ${literal(name)}`);
    // Without Flush, the server would buffer its replies until Sync, and the first client would wait for the last
    // commit.
    if (hasNext) this.#writer.flush();
  }

  /** Sends the pipeline. `completed` is called with the 1-based number of each statement as it completes. */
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
