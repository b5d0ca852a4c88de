import { ChecksumVerifier } from '../../commit/checksum.ts';
import type { ServerConnection } from '../../postgres/connection.ts';
import {
  CHECKED_PREFIX,
  GID_PREFIX,
  MAY_SKIP_PREFIX,
  NOTIFY_PREFIX,
  SESSION_PREFIX,
  UNCHECKED_PREFIX,
} from '../../postgres/message-prefixes.ts';
import { faultPoint } from '../../runtime/fault-points.ts';
import { functionsMaySkipChecks } from '../apply/foreign-keys/foreign-key-checks.ts';
import { RecordReader } from '../apply/record-reader.ts';
import type { RolePipeline } from '../apply/roles/role-pipeline.ts';
import { arePlain } from '../apply/roles/plain-tables.ts';
import type { TableStatements } from '../apply/rows/statements.ts';
import type { TransactionReplay } from '../apply/transaction-replay.ts';
import type { ReadChanges } from '../apply/verified-changes.ts';
import { Message, readLogicalMessage, readRelationId } from '../pgoutput/messages.ts';
import type { HeadStart } from './head-start.ts';

/** The logical messages whose replay needs no gid, and takes no lock. */
const HARMLESS = new Set([
  GID_PREFIX,
  NOTIFY_PREFIX,
  SESSION_PREFIX,
  CHECKED_PREFIX,
  UNCHECKED_PREFIX,
  MAY_SKIP_PREFIX,
]);

/** Bounds the memory for the foreign key values that cannot be checked before COMMIT. */
const MAX_UNCHECKED_KEYS = 50_000;

/** The tag with which an UPDATE record begins if it has no old row. */
const NEW_ROW = 0x4e;

/** Lists the names of a table, of the tables that it references, and of the ancestors of them all. */
const relatives = (oid: string): string => `
WITH RECURSIVE r (oid) AS (
  SELECT ${oid}::pg_catalog.oid UNION SELECT confrelid FROM pg_catalog.pg_constraint WHERE conrelid = ${oid}
  UNION SELECT i.inhparent FROM r JOIN pg_catalog.pg_inherits i ON i.inhrelid = r.oid)
SELECT c.relname FROM r JOIN pg_catalog.pg_class c ON c.oid = r.oid`;

/**
 * Passes the records of a running transaction to its replay. It stops for good at the first record that could have
 * another effect now than after PREPARE, or that takes a lock which the origin does not hold.
 */
export class EarlyChanges {
  readonly #headStart: HeadStart;
  readonly #replay: TransactionReplay;
  readonly #pipeline: RolePipeline;
  readonly #catalog: ServerConnection;
  readonly #verifier: ChecksumVerifier;
  readonly #reader = new RecordReader();
  /** The plain tables that the head start has been told of. */
  readonly #tables = new Set<TableStatements>();
  /** Undefined until a table with a foreign key is used. */
  #functionsMaySkipChecks: boolean | undefined;
  #hasDeletedFromPartition = false;
  #reportedRows = 0;

  constructor(headStart: HeadStart, replay: TransactionReplay, pipeline: RolePipeline, catalog: ServerConnection) {
    this.#headStart = headStart;
    this.#replay = replay;
    this.#pipeline = pipeline;
    this.#catalog = catalog;
    this.#verifier = new ChecksumVerifier({
      get gid() {
        return headStart.gid;
      },
      members: undefined,
      isRequired: true,
    });
  }

  /** Replays until the head start is adopted or abandoned. Returns the state from which a replay continues. */
  async feed(): Promise<ReadChanges> {
    const { checks } = this.#replay.changes;
    checks.postpones = ({ deferrable }) =>
      deferrable === true || this.#headStart.maySkipChecks || this.#functionsMaySkipChecks === true;
    const read = await this.#replayReady();
    checks.postpones = undefined;
    return read;
  }

  async #replayReady(): Promise<ReadChanges> {
    const [verifier, reader] = [this.#verifier, this.#reader];
    for (;;) {
      const bytes = await this.#headStart.read(verifier.received);
      if (bytes === undefined) return { verifier, reader, records: [] };
      verifier.push(bytes);
      const records = await this.#replayPiece(reader.push(bytes, this.#replay.takeRun)[Symbol.iterator]());
      if (this.#pipeline.error !== undefined) throw this.#pipeline.error;
      const isIdle = records !== undefined || verifier.received >= this.#headStart.ready;
      if (isIdle && this.#headStart.is('running')) await this.#catchUp();
      if (records === undefined) continue;
      await this.#headStart.over;
      return { verifier, reader, records };
    }
  }

  /** Returns the records that are left, if one of them must wait for the adoption. */
  async #replayPiece(records: Iterator<Buffer>): Promise<Iterable<Buffer> | undefined> {
    for (let next = records.next(); next.done !== true; next = records.next()) {
      const allowed = this.#headStart.is('running') && this.#mayReplay(next.value);
      if (allowed !== true && !(await allowed)) return prepend(next.value, records);
      const wait = this.#replay.record(next.value);
      if (wait !== undefined) await wait;
    }
    return undefined;
  }

  #mayReplay(record: Buffer): boolean | Promise<boolean> {
    const [type] = record;
    if (type === Message.relation) return true;
    if (type === Message.message) return HARMLESS.has(readLogicalMessage(record).prefix);
    if (type !== Message.insert && type !== Message.update && type !== Message.delete) return false;
    const table = this.#replay.tableOf(readRelationId(record, 0));
    if (table === undefined || this.#replay.changes.checks.size > MAX_UNCHECKED_KEYS) return false;
    if (!this.#tables.has(table)) return this.#use(table).then((may) => may && this.#mayReplay(record));
    const { root, columns } = table.info;
    // The replay of a move between partitions can lock the whole source partition.
    if (typeof root === 'string' && type === Message.delete) this.#hasDeletedFromPartition = true;
    if (typeof root === 'string' && type === Message.insert) return !this.#hasDeletedFromPartition;
    // The replay of a change to an identity column adds a trigger to the table.
    return type !== Message.update || record[5] === NEW_ROW || !columns.values().some((one) => one.identityAlways);
  }

  async #use(table: TableStatements): Promise<boolean> {
    const error = await this.#pipeline.settle();
    if (error !== undefined) throw error;
    // Code could read other rows, and the client's settings are sent only after the rows.
    if (!(await arePlain(this.#catalog, [table]))) return false;
    if (table.foreignKeys.length > 0) this.#functionsMaySkipChecks ??= await functionsMaySkipChecks(this.#catalog);
    const names = await this.#catalog.query(relatives(table.info.oid));
    await this.#headStart.use(names.map(([name]) => name ?? ''));
    this.#tables.add(table);
    return this.#headStart.is('running');
  }

  /** Does the work that the replay would leave until its end. */
  async #catchUp(): Promise<void> {
    await this.#replay.completeBatches();
    const { rows, changes } = this.#replay;
    if (changes.rowCountMismatch !== undefined) throw new Error(changes.rowCountMismatch);
    // Roles can change in any database, so verify the access to each table again.
    this.#pipeline.begin();
    this.#headStart.hooks.replayed(rows - this.#reportedRows);
    this.#reportedRows = rows;
    faultPoint('participant.head-start.replayed');
  }
}

function* prepend(first: Buffer, rest: Iterator<Buffer>): Iterable<Buffer> {
  yield first;
  yield* Iterator.from(rest);
}
