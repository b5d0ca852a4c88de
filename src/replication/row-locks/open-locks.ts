import type { ConnectionOptions } from '../../postgres/connection.ts';
import { connectForText } from '../../postgres/text-settings.ts';
import { parseLsn, type Lsn } from '../../runtime/ids.ts';
import { LockSurvey } from './lock-survey.ts';
import { TransactionLocks } from './transaction-locks.ts';

/** One database, as far as `OpenTransactionLocks` needs it. */
export interface SurveyedDatabase {
  readonly connection: ConnectionOptions;
  readonly slot: string;
  flushWal(): Promise<void>;
}

/** The transaction may take a table lock that the survey would wait for until the transaction ends. */
const SETTINGS = { lock_timeout: '200ms' };

/** Lists the locks of a transaction that is still running, again and again. Each time it reads only the new WAL. */
export class OpenTransactionLocks {
  readonly #database: () => SurveyedDatabase | undefined;
  readonly #backend: number;
  #from: Lsn;
  #found: TransactionLocks | undefined;
  #listed = Buffer.alloc(0);

  /** `from` is a position in the WAL before the transaction's first write. */
  constructor(database: () => SurveyedDatabase | undefined, backend: number, from: Lsn) {
    this.#database = database;
    this.#backend = backend;
    this.#from = from;
  }

  /** Returns records of all its locks, or undefined if they are the same as before. */
  async list(): Promise<Uint8Array | undefined> {
    const database = this.#database();
    if (database === undefined) return undefined;
    const settings = { ...database.connection.settings, ...SETTINGS };
    const connection = await connectForText({ ...database.connection, settings });
    try {
      const survey = await LockSurvey.open(connection, database.slot);
      const [[xid, position]] = await connection.query(`SELECT
        (SELECT backend_xid FROM pg_catalog.pg_stat_get_activity(${this.#backend})),
        pg_catalog.pg_current_wal_insert_lsn()`);
      if (xid !== null) {
        await database.flushWal();
        const to = parseLsn(position ?? '');
        await survey.read((this.#found ??= new TransactionLocks(Number(xid))), this.#from, to);
        this.#from = to;
      }
      const locks = Buffer.concat(await survey.allLocks(this.#backend, this.#found));
      return locks.equals(this.#listed) ? undefined : (this.#listed = locks);
    } finally {
      connection.end();
    }
  }
}
