import type { ConnectionOptions } from '../../postgres/connection.ts';
import { connectForText } from '../../postgres/text-settings.ts';
import { parseLsn, type Lsn } from '../../runtime/ids.ts';
import { LockSurvey } from './lock-survey.ts';
import type { RowChoice } from './locked-file.ts';
import { TransactionLocks } from './transaction-locks.ts';

/** One database, as far as `OpenTransactionLocks` needs it. */
export interface SurveyedDatabase {
  readonly connection: ConnectionOptions;
  readonly slot: string;
  flushWal(): Promise<void>;
}

/** The transaction may lock a system catalog, which the survey would wait for until the transaction ends. */
const SETTINGS = { lock_timeout: '200ms' };

/** With more locked rows than this, the stand-in locks their whole table. */
const MOST_ROWS = 50_000;
/** How many rows of earlier lists a list repeats at most, on average. */
const REPEATED_ROWS = 1000;

const ALL_ROWS: RowChoice = { withChanged: true, sinceRound: 0 };

/**
 * Lists the locks of a transaction that is still running, again and again. Each time it reads only the new WAL, and
 * names the new rows. A node may have missed a list, so all rows are repeated as often as `REPEATED_ROWS` allows.
 */
export class OpenTransactionLocks {
  readonly #database: () => SurveyedDatabase | undefined;
  readonly #backend: number;
  #from: Lsn;
  #found: TransactionLocks | undefined;
  #newRows = ALL_ROWS;
  #listedTables = '[]';
  #partialLists = 0;
  #listing: Promise<Uint8Array | undefined> = Promise.resolve(undefined);

  /** `from` is a position in the WAL before the transaction's first write. */
  constructor(database: () => SurveyedDatabase | undefined, backend: number, from: Lsn) {
    this.#database = database;
    this.#backend = backend;
    this.#from = from;
  }

  /** Returns records that include all locks taken since the previous list, or undefined if there are no such locks. */
  list(): Promise<Uint8Array | undefined> {
    // The lease does not wait for a slow list, and may ask for the next one meanwhile.
    const next = (): Promise<Uint8Array | undefined> => this.#list();
    return (this.#listing = this.#listing.then(next, next));
  }

  async #list(): Promise<Uint8Array | undefined> {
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
        const found = (this.#found ??= new TransactionLocks(Number(xid)));
        const nodes = await survey.filesOf(this.#backend);
        // The rest of the WAL adds nothing once the stand-in has to lock each of these tables as a whole.
        const isEnough = (): boolean =>
          nodes.every((node) => found.files.some(({ file, lasting }) => file.node === node && lasting > MOST_ROWS));
        if (await survey.read(found, this.#from, to, { isEnough })) this.#from = to;
      }
      return await this.#encode(survey);
    } finally {
      connection.end();
    }
  }

  async #encode(survey: LockSurvey): Promise<Uint8Array | undefined> {
    const found = this.#found;
    const tables = await survey.tablesOf(this.#backend);
    let rows = 0;
    let hasNewRows = false;
    for (const file of found?.files ?? []) {
      const count = await file.count(ALL_ROWS, MOST_ROWS);
      if (count > MOST_ROWS) {
        const target = await survey.describe(file);
        if (target !== undefined) tables.push({ schema: target.schema, table: target.table, mode: 'EXCLUSIVE' });
      } else {
        rows += count;
        hasNewRows ||= (await file.count(this.#newRows, 0)) > 0;
      }
    }
    const listedTables = JSON.stringify(tables);
    if (!hasNewRows && listedTables === this.#listedTables) return undefined;
    const isComplete = rows <= (this.#partialLists + 1) * REPEATED_ROWS;
    const records = await survey.encode(tables, found, isComplete ? ALL_ROWS : this.#newRows);
    this.#listedTables = listedTables;
    this.#partialLists = isComplete ? 0 : this.#partialLists + 1;
    this.#newRows = { withChanged: true, sinceRound: found?.beginRound() ?? 0 };
    return records.length === 0 ? undefined : Buffer.concat(records);
  }
}
