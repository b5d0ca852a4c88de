import { EMPTY_CHECKSUM, extendChecksum, type Checksum } from '../../commit/checksum.ts';
import {
  CORRECTION_PREFIX,
  DDL_PREFIX,
  NOTIFY_PREFIX,
  STORED_NAME_PREFIX,
  UNPREPARED_PREFIX,
} from '../../postgres/message-prefixes.ts';
import {
  hasPrefix,
  readLogicalMessage,
  readRelation,
  readRelationId,
  readTruncate,
  readType,
  Message,
} from '../pgoutput/messages.ts';
import { Copier } from '../../runtime/bytes.ts';
import { isLarge } from '../../wire/large-message.ts';
import { readRowChange } from '../pgoutput/tuples.ts';
import { Corrections, type CorrectedColumns } from './corrections.ts';
import { isNamingDomain, mayRename, storesNames } from './object-names.ts';
import { mayChangeRoles } from './role-statements.ts';

/** The schema of the proxy's own tables. With the exceptions below, their rows are not replicated. */
const OWN_SCHEMA = 'multimaster';
/** The table in which event triggers record the schema statements that run inside functions, for the other nodes. */
const STATEMENTS = 'multimaster.statement';
const REPLAYED_STATEMENTS = 'multimaster.replayed_statement';
const LARGE_OBJECTS = 'multimaster.large_object';
/**
 * The type byte of a record, sent to peers, for a schema statement that ran inside a function
 * (catalog/nested-statement.ts). Clients cannot forge such a record. pgoutput has no message of this type, and the
 * proxy builds the record only from rows of a table that only the proxy's event triggers can write to.
 */
export const STATEMENT_RECORD = 0x4e; // N
/**
 * The type byte of a record, sent to peers, for a change of a large object (catalog/sql/large-objects/capture.sql).
 * Only the proxy emits such records. The byte is followed by a description in JSON, a zero byte, and the content.
 */
export const LARGE_OBJECT_RECORD = 0x47; // G

/**
 * The proxy's own tables whose rows are replicated (catalog/sql/ddl/rows.sql), named as in a RELATION message.
 *
 * - SENT_ROWS: the name prefix of scratch tables, which are used to send another relation's rows.
 * - SENT_STATEMENTS: the table of statements that the other nodes must run.
 */
export const SENT_ROWS = `${OWN_SCHEMA}\0rows of `;
export const SENT_STATEMENTS = `${OWN_SCHEMA}\0replayed_statement\0`;

function isOwn(schema: string, name: string): boolean {
  if (schema !== OWN_SCHEMA) return false;
  const text = `${schema}\0${name}\0`;
  return !text.startsWith(SENT_ROWS) && text !== SENT_STATEMENTS;
}

/** The number of buffered bytes at which records are emitted. */
const CHUNK = 64 * 1024;
/** The initial size in bytes of a transaction's buffer. */
const INITIAL_SIZE = 1024;

/** The names of the tables that a transaction has changed, by OID. */
export type ChangedTables = ReadonlyMap<number, string>;

/** A RELATION message. */
interface Description {
  readonly id: number;
  readonly bytes: Buffer;
  readonly name: string;
  readonly own: boolean;
  readonly storesNames: boolean;
  readonly columns: CorrectedColumns;
  /** Increases in the order in which the messages arrived. */
  readonly serial: number;
}

let descriptions = 0;

/** A position in a transaction's records, to which `rewindTo` can return. */
export interface RecordsMark {
  readonly checksum: Checksum;
  readonly changed: number;
  readonly notifications: number;
}

/**
 * Converts the messages of one transaction into a self-contained series of records, `[u32 length][pgoutput message]`.
 * The server sends each RELATION message only once per connection, so this class repeats it before the relation's first
 * change in every transaction.
 */
export class TransactionRecords {
  readonly #relations = new Map<number, Description>();
  /**
   * The relations whose RELATION message is already in the current transaction's records. Undefined while no records
   * are being collected.
   */
  #described: Set<number> | undefined;
  /** Names of the tables that the transaction has changed, by OID. */
  #changed = new Map<number, string>();
  /** The relation of the last change. Caching it saves lookups, because consecutive changes often affect one table. */
  #lastRelation: Description | undefined;
  readonly #corrections = new Corrections();
  #notifications: Buffer[] = [];
  /** Whether the last change is a row of `replayed_statement`, such as a function's rename of a role. */
  #isSentStatement = false;
  #mayRename = false;
  #storesNames = false;
  /** From the TYPE messages that precede a RELATION message. */
  readonly #namingDomains = new Set<number>();
  #namesRoles = false;
  /**
   * The buffer that collects records, to avoid an allocation per record. It cannot be reused after a flush, because the
   * receiver keeps a view of it.
   */
  #buffer = Buffer.alloc(0);
  #length = 0;
  /** The number of bytes of the transaction that have been emitted. */
  #emitted = 0;
  /**
   * The checksum of all emitted records, and possibly of some buffered ones. It is updated for many records at once,
   * because each call of zlib is costly.
   */
  #checksum = EMPTY_CHECKSUM;
  #count = 0;
  /** Speeds up copying for large transactions. Created only after a transaction has emitted its first chunk. */
  #copier: Copier | undefined;
  readonly #emit: (records: Buffer) => void;
  readonly #onStatement: () => void;

  /** `emit` receives the records. `onStatement` is called for each schema statement that ran inside a function. */
  constructor(emit: (records: Buffer) => void, onStatement: () => void = () => undefined) {
    this.#emit = emit;
    this.#onStatement = onStatement;
  }

  /** Begins a transaction. Its records are collected only if it is `wanted`; its changed tables are always tracked. */
  begin(wanted: boolean): void {
    this.#described = wanted ? new Set() : undefined;
    this.#changed = new Map();
    this.#lastRelation = undefined;
    this.#notifications = [];
    this.#corrections.clear();
    this.#mayRename = this.#storesNames = false;
    this.#namesRoles = false;
    this.#emitted = 0;
    this.#checksum = EMPTY_CHECKSUM;
    this.#count = 0;
  }

  /**
   * Copies the relation descriptions from a streamed transaction, because the server does not send them again. A later
   * description stays: the table can have changed after ROLLBACK TO SAVEPOINT released the transaction's lock on it.
   */
  copyRelationsFrom(streamed: TransactionRecords): void {
    for (const [id, relation] of streamed.#relations)
      if (relation.serial > (this.#relations.get(id)?.serial ?? 0)) this.#relations.set(id, relation);
    this.#lastRelation = undefined;
  }

  /** The number of relations that the walsender has described, including those that have since been dropped. */
  get relationCount(): number {
    return this.#relations.size;
  }

  /** Forgets the relation descriptions, because a new walsender sends them again. */
  forgetRelations(): void {
    this.#relations.clear();
    this.#lastRelation = undefined;
  }

  /** Bytes of the transaction's records so far. */
  get length(): number {
    return this.#emitted + this.#length;
  }

  /** The checksum of the transaction's records so far. It stays valid until the next `begin`. */
  get checksum(): Checksum {
    this.#updateChecksum();
    return this.#checksum;
  }

  #updateChecksum(): void {
    const { records, bytes } = this.#checksum;
    if (bytes === this.length) return;
    const added = this.#buffer.subarray(bytes - this.#emitted, this.#length);
    this.#checksum = extendChecksum(this.#checksum, added, this.#count - records);
  }

  get mark(): RecordsMark {
    const notifications = this.#notifications.length;
    return { checksum: this.checksum, changed: this.#changed.size, notifications };
  }

  /** Discards the records after a mark. Returns how many of the already emitted bytes remain valid. */
  rewindTo({ checksum, changed, notifications }: RecordsMark): number {
    this.#length = Math.max(checksum.bytes - this.#emitted, 0);
    this.#emitted = Math.min(checksum.bytes, this.#emitted);
    this.#checksum = checksum;
    this.#count = checksum.records;
    this.#changed = new Map([...this.#changed].slice(0, changed));
    this.#notifications.length = notifications;
    // The discarded records may include RELATION messages, so all relations must be described again.
    this.#described?.clear();
    this.#lastRelation = undefined;
    return this.#emitted;
  }

  /** The transaction's notifications. Valid until the next `begin`. */
  get notifications(): readonly Buffer[] {
    return this.#notifications;
  }

  /** Whether a schema statement may rename an object. Valid until the next `begin`. */
  get mayRename(): boolean {
    return this.#mayRename;
  }

  /** Whether the transaction has changed a table with a column such as regclass. Valid until the next `begin`. */
  get storesNames(): boolean {
    return this.#storesNames;
  }

  /**
   * Whether the transaction may change roles. Role changes inside a function appear as rows of `replayed_statement`.
   * Valid until the next `begin`.
   */
  get mayChangeRoles(): boolean {
    return this.#namesRoles || [...this.#changed.values()].includes(REPLAYED_STATEMENTS);
  }

  /** Emits the remaining records, and returns the changed tables. */
  end(): ChangedTables {
    this.flush();
    this.#copier = undefined;
    this.#described = undefined;
    return this.#changed;
  }

  /** Adds a RELATION, INSERT, UPDATE, DELETE, TRUNCATE or transactional MESSAGE. Other messages are not recorded. */
  add(bytes: Buffer, at: number, end: number): void {
    switch (bytes[at]) {
      case Message.type: {
        const type = readType(bytes.subarray(at, end));
        if (isNamingDomain(type)) this.#namingDomains.add(type.oid);
        this.#corrections.onType(type);
        return;
      }
      case Message.relation:
        // Copy with Buffer.alloc, which bypasses Node.js's buffer pool. The copy is long-lived, and a pooled copy would
        // keep a whole 8 kB pool buffer from being freed.
        return this.#onRelation(Buffer.alloc(end - at, bytes.subarray(at, end)));
      case Message.insert:
      case Message.update:
      case Message.delete:
        return this.#onRow(bytes, at, end);
      case Message.truncate:
        for (const id of readTruncate(bytes.subarray(at, end)).relations) this.#useRelation(id);
        return this.#record(bytes, at, end);
      case Message.message:
        if (hasPrefix(bytes, at, UNPREPARED_PREFIX)) return;
        if (hasPrefix(bytes, at, CORRECTION_PREFIX))
          return this.#corrections.onMessage(readLogicalMessage(bytes.subarray(at, end)).content);
        if (hasPrefix(bytes, at, STORED_NAME_PREFIX)) {
          this.#storesNames = true;
          return;
        }
        if (hasPrefix(bytes, at, DDL_PREFIX)) this.#scanStatement(bytes.subarray(at, end));
        this.#collectNotification(bytes, at, end);
        return this.#record(bytes, at, end);
      default:
    }
  }

  #onRow(bytes: Buffer, at: number, end: number): void {
    const relation = this.#useRelation(readRelationId(bytes, at));
    if (relation === undefined) {
      if (bytes[at] === Message.insert) this.#onOwnRow(bytes.subarray(at, end));
    } else if (this.#described !== undefined) {
      const corrected = this.#corrections.apply(relation.id, relation.columns, bytes, at, end);
      if (corrected === undefined) this.#record(bytes, at, end);
      else this.#record(corrected, 0, corrected.length);
    }
    if (this.#isSentStatement) this.#mayRename ||= mayRename(bytes.subarray(at, end));
  }

  #scanStatement(text: Buffer): void {
    this.#corrections.clear();
    this.#mayRename ||= mayRename(text);
    this.#namesRoles ||= mayChangeRoles(text);
  }

  #collectNotification(bytes: Buffer, at: number, end: number): void {
    if (this.#described === undefined || !hasPrefix(bytes, at, NOTIFY_PREFIX)) return;
    this.#notifications.push(Buffer.from(readLogicalMessage(bytes.subarray(at, end)).content));
  }

  #onRelation(bytes: Buffer): void {
    const relation = readRelation(bytes);
    const { id, schema, name } = relation;
    const own = isOwn(schema, name);
    this.#lastRelation = undefined;
    this.#relations.set(id, {
      id,
      bytes,
      name: `${schema}.${name}`,
      storesNames: storesNames(relation, this.#namingDomains),
      columns: this.#corrections.describe(relation),
      own,
      serial: ++descriptions,
    });
    if (this.#described === undefined || own) return;
    this.#described.add(id);
    this.#record(bytes, 0, bytes.length);
  }

  #onOwnRow(insert: Buffer): void {
    if (this.#described === undefined) return;
    const name = this.#relations.get(readRelationId(insert, 0))?.name;
    if (name === LARGE_OBJECTS) return this.#onLargeObject(insert);
    if (name !== STATEMENTS) return;
    const body = readRowChange(insert).row?.at(1);
    if (!Buffer.isBuffer(body)) throw new Error('a schema statement was decoded without its text');
    this.#onStatement();
    this.#scanStatement(body);
    const record = Buffer.concat([Buffer.from([STATEMENT_RECORD]), body]);
    this.#record(record, 0, record.length);
  }

  #onLargeObject(insert: Buffer): void {
    const [, change, content] = readRowChange(insert).row ?? [];
    if (!Buffer.isBuffer(change)) throw new Error('a change of a large object was decoded without its description');
    // A bytea arrives in hex format: \x, then two digits for each byte.
    const bytes = Buffer.isBuffer(content) ? Buffer.from(content.toString('latin1', 2), 'hex') : Buffer.alloc(0);
    const record = Buffer.concat([Buffer.from([LARGE_OBJECT_RECORD]), change, Buffer.from([0]), bytes]);
    this.#record(record, 0, record.length);
  }

  /**
   * Marks a relation as changed, and adds its RELATION message to the transaction's records at the first change.
   * Returns undefined for the proxy's own tables, whose rows are not replicated.
   */
  #useRelation(id: number): Description | undefined {
    if (id === this.#lastRelation?.id) return this.#lastRelation;
    const relation = this.#relations.get(id);
    if (relation === undefined) throw new Error(`pgoutput did not describe relation ${id}`);
    if (relation.own) return undefined;
    this.#changed.set(id, relation.name);
    this.#isSentStatement = relation.name === REPLAYED_STATEMENTS;
    this.#storesNames ||= relation.storesNames;
    if (this.#described !== undefined && !this.#described.has(id)) {
      this.#described.add(id);
      this.#record(relation.bytes, 0, relation.bytes.length);
    }
    this.#lastRelation = relation;
    return relation;
  }

  #record(bytes: Buffer, at: number, end: number): void {
    if (this.#described === undefined) return;
    // A large message arrives in its own buffer, which is emitted without copying.
    const apart = isLarge(end - at);
    const needed = this.#length + 4 + (apart ? 0 : end - at);
    if (needed > this.#buffer.length) {
      // A transaction that has filled one chunk will probably fill the next, so allocate the full size at once.
      const ample =
        this.#emitted > 0 ? CHUNK + INITIAL_SIZE : Math.max(Math.min(2 * needed, CHUNK + INITIAL_SIZE), INITIAL_SIZE);
      const larger = Buffer.allocUnsafe(Math.max(needed, ample));
      this.#buffer.copy(larger, 0, 0, this.#length);
      this.#buffer = larger;
    }
    this.#buffer.writeUInt32BE(end - at, this.#length);
    if (!apart) this.#copy(bytes, at, end);
    this.#length = needed;
    this.#count += 1;
    if (apart || needed >= CHUNK) this.flush();
    if (!apart) return;
    const body = bytes.subarray(at, end);
    this.#checksum = extendChecksum(this.#checksum, body, 0);
    this.#emitted += body.length;
    this.#emit(body);
  }

  #copy(bytes: Buffer, at: number, end: number): void {
    if (this.#emitted === 0) bytes.copy(this.#buffer, this.#length + 4, at, end);
    else (this.#copier ??= new Copier()).copy(bytes, at, end, this.#buffer, this.#length + 4);
  }

  /** Emits the buffered records. */
  flush(): void {
    if (this.#length === 0) return;
    this.#updateChecksum();
    const records = this.#buffer.subarray(0, this.#length);
    this.#buffer = Buffer.alloc(0);
    this.#length = 0;
    this.#emitted += records.length;
    this.#emit(records);
  }
}

/**
 * Whether a logical message announces a schema statement. The proxy's updates of the job queue use the same prefix but
 * change no schema; their JSON has `"own":true`. That string cannot come from a statement's text, where JSON would
 * escape the quotes.
 */
export function isDdl(bytes: Buffer, at: number, end: number): boolean {
  return hasPrefix(bytes, at, DDL_PREFIX) && !bytes.subarray(at, end).includes('"own":true');
}
