import pLimit from 'p-limit';
import type { Lsn } from '../../runtime/ids.ts';
import type { TableLock } from './lock-record.ts';
import type { LockedRelation, LockSurvey } from './lock-survey.ts';
import type { LockedFile, RowChoice } from './locked-file.ts';
import type { SurveyPool } from './survey-pool.ts';
import { TransactionLocks } from './transaction-locks.ts';

/**
 * The locks of an open transaction. The table lists `written` and `whole` cover the entire transaction so far, except
 * for tables that it has created. Names have no schema, and a partition or child table is listed as its root table.
 */
export interface ListedLocks {
  /** Lock records with at least the locks taken since the previous list. Undefined if there is nothing to send. */
  readonly records: Uint8Array | undefined;
  /** The tables in which the transaction may have inserted or updated a row. */
  readonly written: readonly string[];
  /** The tables, if any, in which the transaction may have deleted a row or changed its key. */
  readonly removedFrom?: readonly string[] | undefined;
  /**
   * The relations that count as locked in full. A table is listed if it has too many locked rows to send. A
   * materialized view is listed because a stand-in cannot lock it.
   */
  readonly whole: readonly string[];
}

/**
 * The maximum number of row locks to list for a table. Above it, shared row locks are omitted. If the exclusive row
 * locks alone exceed it, a table lock is listed instead.
 */
const MAX_ROWS = 50_000;
/**
 * Limits how often a list repeats all row locks instead of only the new ones. Up to 1000 locked rows, every list does.
 * Up to 2000, every second list does, and so on.
 */
const REPEATED_ROWS = 1000;

const ALL_ROWS: RowChoice = { withChanged: true, sinceRound: 0 };
const EXCLUSIVE_ROWS: RowChoice = { ...ALL_ROWS, onlyExclusive: true };

/**
 * Lists the locks of an open transaction incrementally, for its stand-ins. Each call reads only the new WAL and lists
 * the newly locked rows. A node may have missed a list, so some lists contain all locked rows again. `REPEATED_ROWS`
 * limits how often.
 */
export class OpenTransactionLocks {
  readonly #surveys: () => SurveyPool | undefined;
  readonly #backend: number;
  #from: Lsn;
  #found: TransactionLocks | undefined;
  #newRows = ALL_ROWS;
  #listedTables = '[]';
  /** The tables whose locked rows exceeded MAX_ROWS when the locks were last listed. */
  #overLimit: ReadonlySet<LockedFile> = new Set();
  #partialLists = 0;
  readonly #queue = pLimit(1);

  /** `from` is a position in the WAL before the transaction's first write. */
  constructor(surveys: () => SurveyPool | undefined, backend: number, from: Lsn) {
    this.#surveys = surveys;
    this.#backend = backend;
    this.#from = from;
  }

  /**
   * Lists the transaction's locks. With `isComplete`, the records repeat the locks of earlier lists. Rejects if the
   * locks cannot be determined.
   */
  list(isComplete: boolean): Promise<ListedLocks> {
    const next = async (): Promise<ListedLocks> => {
      const surveys = this.#surveys();
      if (surveys === undefined) throw new Error('the database is not connected');
      return await surveys.use((survey) => this.#list(survey, isComplete));
    };
    // Serialize the calls, because the caller may stop waiting for a slow call and make the next one.
    return this.#queue(next);
  }

  async #list(survey: LockSurvey, isComplete: boolean): Promise<ListedLocks> {
    const { xid, to, relations } = await survey.transactionOf(this.#backend);
    if (xid !== this.#found?.xid) {
      this.#found = xid === undefined ? undefined : new TransactionLocks(xid);
      this.#newRows = ALL_ROWS;
    }
    const isRead = await this.#read(survey, to, relations);
    const files = this.#found?.files ?? [];
    const tables = relations.filter(({ kind }) => kind !== 'm').map(tableLock);
    const whole = relations.filter(({ kind, mode }) => kind === 'm' && mode !== 'ACCESS SHARE');
    const overLimit = new Set<LockedFile>();
    for (const file of files) {
      const relation = relations.find(({ kind, node }) => kind === 'r' && node === file.file.node);
      if (relation === undefined || !(await hasTooMany(file, ALL_ROWS))) continue;
      overLimit.add(file);
      whole.push(relation);
      if (await hasTooMany(file, EXCLUSIVE_ROWS)) tables.push(tableLock({ ...relation, mode: 'EXCLUSIVE' }));
    }
    // ROLLBACK TO releases row locks, so a table may be under MAX_ROWS again. The rows that earlier lists omitted must
    // then be listed.
    const hasShrunk = [...this.#overLimit].some((file) => !overLimit.has(file));
    const records = await this.#encode(survey, tables, overLimit, isComplete || hasShrunk);
    this.#overLimit = overLimit;
    const written = isRead ? writtenAmong(relations, files) : relations.filter(mayBeWritten);
    const withRemovals = new Set(files.filter(({ hasRemovals }) => hasRemovals).map(({ file }) => file.node));
    const removedFrom =
      withRemovals.size > 0 ? rootsOf(relations.filter(({ node }) => withRemovals.has(node))) : undefined;
    return { records, written: rootsOf(written), removedFrom, whole: rootsOf(whole) };
  }

  /** Scans the WAL that was written since the previous list. Returns false if the scan stopped early. */
  async #read(survey: LockSurvey, to: Lsn, relations: readonly LockedRelation[]): Promise<boolean> {
    const found = this.#found;
    if (found === undefined) return true;
    const withRows = relations.filter(({ kind, mode }) => kind === 'r' && mode.startsWith('ROW '));
    // Stop reading the WAL once each of these tables has more than MAX_ROWS locked rows. The stand-in then locks the
    // whole tables, so further row locks do not matter.
    const isEnough = (): boolean =>
      withRows.every(({ node }) => found.files.some(({ file, lasting }) => file.node === node && lasting > MAX_ROWS));
    const isRead = await survey.read(found, this.#from, to, { isEnough });
    if (isRead) this.#from = to;
    return isRead;
  }

  async #encode(
    survey: LockSurvey,
    tables: readonly TableLock[],
    overLimit: ReadonlySet<LockedFile>,
    isForced: boolean,
  ): Promise<Uint8Array | undefined> {
    const found = this.#found;
    const within = (file: LockedFile, rows: RowChoice): RowChoice => ({ ...rows, onlyExclusive: overLimit.has(file) });
    let rows = 0;
    let hasNewRows = false;
    for (const file of found?.files ?? []) {
      const count = await file.count(within(file, ALL_ROWS), MAX_ROWS);
      if (count > MAX_ROWS) continue;
      rows += count;
      hasNewRows ||= (await file.count(within(file, this.#newRows), 0)) > 0;
    }
    const listedTables = JSON.stringify(tables);
    if (!isForced && !hasNewRows && listedTables === this.#listedTables) return undefined;
    const isComplete = isForced || rows <= (this.#partialLists + 1) * REPEATED_ROWS;
    const records = await survey.encode(tables, found, (file) => within(file, isComplete ? ALL_ROWS : this.#newRows));
    this.#listedTables = listedTables;
    this.#partialLists = isComplete ? 0 : this.#partialLists + 1;
    this.#newRows = { withChanged: true, sinceRound: found?.beginRound() ?? 0 };
    return records.length === 0 ? undefined : Buffer.concat(records);
  }
}

const hasTooMany = async (file: LockedFile, rows: RowChoice): Promise<boolean> =>
  (await file.count(rows, MAX_ROWS)) > MAX_ROWS;

const tableLock = ({ schema, table, mode }: TableLock): TableLock => ({ schema, table, mode });

const rootsOf = (relations: readonly LockedRelation[]): string[] => [
  ...new Set(relations.flatMap(({ roots }) => roots)),
];

/** TRUNCATE and ALTER TABLE can give a table a new relfilenode, which other sessions cannot see before the commit. */
const mayHaveNewFile = ({ mode }: LockedRelation): boolean => mode === 'ACCESS EXCLUSIVE';

const mayBeWritten = (relation: LockedRelation): boolean =>
  relation.mode === 'ROW EXCLUSIVE' || mayHaveNewFile(relation);

function writtenAmong(relations: readonly LockedRelation[], files: readonly LockedFile[]): LockedRelation[] {
  const nodes = new Set(files.filter(({ isWritten }) => isWritten).map(({ file }) => file.node));
  return relations.filter((relation) => nodes.has(relation.node) || mayHaveNewFile(relation));
}
