import { randomBytes } from 'node:crypto';
import type pg from 'pg';
import pTimeout from 'p-timeout';
import { PUBLICATION } from '../../../catalog/install.ts';
import { FLUSH_WAL } from '../../../postgres/flush-wal.ts';
import { APPLICATION_NAME } from '../../../replication/commit/origins.ts';
import { HistoryReader } from '../../../replication/history/history-reader.ts';
import { logIndex, parseLsn } from '../../../runtime/ids.ts';
import { PAGE_SIZE } from './snapshot.ts';

/** One commit, as recorded in a node's WAL. */
export interface Commit {
  readonly index: number;
  readonly gid: string;
  /** The gids of the group's transactions, if this is the commit of a group. */
  readonly members?: readonly string[] | undefined;
  /** Whether the node committed it with `commit.order: relaxed`. */
  readonly isRelaxed?: boolean;
}

export interface CommitPage {
  readonly commits: readonly Commit[];
  readonly isLast: boolean;
}

/** The timeout for reading one page, in milliseconds. */
const TIMEOUT = 60_000;

const SLOT = `
SELECT s.slot_name AS slot, d.datname AS database, pg_current_wal_lsn()::text AS position
FROM pg_replication_slots s JOIN pg_database d ON s.slot_name = 'pgmm_history_' || d.oid
WHERE d.datname = current_database() AND s.wal_status IS DISTINCT FROM 'lost'`;

type Slot = Record<'slot' | 'database' | 'position', string>;

/** Reads the commits that a database's history slot retains, in WAL order, from a temporary copy of the slot. */
export class CommitPages {
  readonly #reader: HistoryReader;
  readonly #commits: Commit[] = [];
  #isComplete = false;
  #error: Error | undefined;
  #wake: (() => void) | undefined;

  /** Connects as `client` did. Returns undefined if the database has no usable slot. */
  static async open(client: pg.Client): Promise<CommitPages | undefined> {
    const slot = (await client.query<Slot>(SLOT)).rows.at(0);
    if (slot === undefined) return undefined;
    // The position can lie inside a record, of which a quiet server flushes the rest only after up to 15 seconds.
    await client.query(FLUSH_WAL);
    const pages = new CommitPages(client, slot);
    await pages.#reader.start();
    return pages;
  }

  private constructor({ host, port, user, password, ssl }: pg.Client, { slot, database, position }: Slot) {
    const end = parseLsn(position);
    this.#reader = new HistoryReader({
      connection: {
        host,
        port,
        ssl,
        user: user ?? 'postgres',
        password: typeof password === 'string' ? password : undefined,
        database,
        applicationName: `${APPLICATION_NAME} verify`,
      },
      slot,
      copy: `pgmm_verify_${randomBytes(8).toString('hex')}`,
      publication: PUBLICATION,
      after: logIndex(0),
      headersOnly: true,
      handlers: {
        piece: () => true,
        committed: (index, gid, _time, after, members) => {
          if (this.#commits.push({ index, gid, members, isRelaxed: after !== index }) < PAGE_SIZE) return;
          this.#reader.pause();
          this.#wake?.();
        },
        caughtUp: (reached) => {
          if (reached >= end) this.end();
        },
        closed: (error) => {
          if (!this.#isComplete) this.#error = error;
          this.end();
        },
      },
    });
  }

  async next(): Promise<CommitPage> {
    if (!this.#isComplete && this.#commits.length < PAGE_SIZE) {
      const woken = new Promise<void>((resolve) => (this.#wake = resolve));
      this.#reader.resume();
      await pTimeout(woken, { milliseconds: TIMEOUT, message: 'timed out reading the history slot' });
    }
    if (this.#error !== undefined) throw this.#error;
    return { commits: this.#commits.splice(0), isLast: this.#isComplete };
  }

  end(): void {
    this.#isComplete = true;
    this.#reader.stop();
    // A paused socket would never read the end of the connection.
    this.#reader.resume();
    this.#wake?.();
  }
}
