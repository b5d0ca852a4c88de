import { EMPTY_CHECKSUM, extendChecksum, type Checksum } from '../../commit/checksum.ts';
import { DDL_PREFIX, HELD_PREFIX, NOTIFY_PREFIX } from '../../postgres/message-prefixes.ts';
import {
  hasPrefix,
  readLogicalMessage,
  readRelation,
  readRelationId,
  readTruncate,
  Message,
} from '../pgoutput/messages.ts';
import { Copier } from '../../runtime/bytes.ts';
import { isLarge } from '../../wire/large-message.ts';
import { readRowChange } from '../pgoutput/tuples.ts';
import { mayChangeRoles } from './role-statements.ts';

/** Where this program keeps its own tables: every node keeps them for itself. */
const OWN_SCHEMA = 'multimaster';
/** But its rows are what the event triggers have to say to the other nodes. */
const STATEMENTS = 'multimaster.statement';
const LARGE_OBJECTS = 'multimaster.large_object';
/**
 * The first byte of a record with a schema statement that ran inside a function (catalog/nested-statement.ts). No
 * message of PostgreSQL's has it, so only a proxy can have made it, of a row that only the event triggers can write.
 */
export const STATEMENT_RECORD = 0x4e; // N
/**
 * The same with a change of a large object (catalog/sql/large-objects/capture.sql): what it is as JSON, a zero byte,
 * and the content.
 */
export const LARGE_OBJECT_RECORD = 0x47; // G

/**
 * Two kinds of them are there for the other nodes (catalog/sql/ddl/rows.sql): the rows of another relation, and
 * statements. This is how what a RELATION message has behind the id begins.
 */
export const SENT_ROWS = `${OWN_SCHEMA}\0rows of `;
export const SENT_STATEMENTS = `${OWN_SCHEMA}\0replayed_statement\0`;

function isOwn(schema: string, name: string): boolean {
  if (schema !== OWN_SCHEMA) return false;
  const told = `${schema}\0${name}\0`;
  return !told.startsWith(SENT_ROWS) && told !== SENT_STATEMENTS;
}

/** In a schema statement as JSON has it, where a line break is an escape. */
const FIRES_AS_REPLICA = /enable(\s|\\[nrt])+(always|replica)(\s|\\[nrt])+trigger/i;

/** Records are gathered up to this many bytes before they are handed over. */
const CHUNK = 64 * 1024;
/** What is set aside for a transaction at first. */
const SMALLEST = 1024;

/** How far a transaction had come. */
export interface RecordsMark {
  readonly checksum: Checksum;
  readonly changed: number;
  readonly notifications: number;
}

/**
 * Turns the messages of one transaction into records `[u32 length][pgoutput message]` that stand alone: RELATION
 * messages, which the server sends once per connection, are put before their first use in every transaction.
 */
export class TransactionRecords {
  readonly #relations = new Map<number, { readonly bytes: Buffer; readonly name: string; readonly own: boolean }>();
  /** Relations that the transaction in progress has its RELATION message of; undefined between transactions. */
  #described: Set<number> | undefined;
  /** Names of the tables that the transaction has changed. */
  #changed = new Set<string>();
  /** The relation of the last change, which is noted and described: the rows of a large transaction come in runs. */
  #lastNeeded: number | undefined;
  #notifications: Buffer[] = [];
  #changesLargeObjects = false;
  #changesFiring = false;
  #namesRoles = false;
  /** Handed over as a part of it, and then another one is begun: one allocation for many records. */
  #gathered = Buffer.alloc(0);
  #length = 0;
  /** Bytes of the transaction that were handed over. */
  #handed = 0;
  /** Covers all that was handed over. It is extended by many records at once, because each call of zlib is costly. */
  #checksum = EMPTY_CHECKSUM;
  #count = 0;
  /** Of a transaction that has filled a chunk. */
  #copier: Copier | undefined;
  readonly #handOver: (records: Buffer) => void;
  readonly #onStatement: () => void;

  /** `onStatement`: the transaction holds a schema statement that was not announced. */
  constructor(handOver: (records: Buffer) => void, onStatement: () => void = () => undefined) {
    this.#handOver = handOver;
    this.#onStatement = onStatement;
  }

  /** `wanted`: whether its records are gathered; what it changed is noted in any case. */
  begin(wanted: boolean): void {
    this.#described = wanted ? new Set() : undefined;
    this.#changed = new Set();
    this.#lastNeeded = undefined;
    this.#notifications = [];
    this.#changesLargeObjects = false;
    this.#changesFiring = false;
    this.#namesRoles = false;
    this.#handed = 0;
    this.#checksum = EMPTY_CHECKSUM;
    this.#count = 0;
  }

  /** The server describes no relation again that it has described in a streamed transaction. */
  learnFrom(streamed: TransactionRecords): void {
    for (const [id, relation] of streamed.#relations) this.#relations.set(id, relation);
    this.#lastNeeded = undefined;
  }

  /** The number of relations that the walsender has described. It does not report those that are dropped. */
  get relationCount(): number {
    return this.#relations.size;
  }

  /** A new walsender describes each relation again. */
  forgetRelations(): void {
    this.#relations.clear();
    this.#lastNeeded = undefined;
  }

  /** Bytes of the transaction's records so far. */
  get length(): number {
    return this.#handed + this.#length;
  }

  /** Covers the transaction's records so far, until the next transaction begins. */
  get checksum(): Checksum {
    this.#updateChecksum();
    return this.#checksum;
  }

  #updateChecksum(): void {
    const { records, bytes } = this.#checksum;
    if (bytes === this.length) return;
    const added = this.#gathered.subarray(bytes - this.#handed, this.#length);
    this.#checksum = extendChecksum(this.#checksum, added, this.#count - records);
  }

  get mark(): RecordsMark {
    const notifications = this.#notifications.length;
    return { checksum: this.checksum, changed: this.#changed.size, notifications };
  }

  /** Forgets what came since. Answers how many bytes of what was handed over still count. */
  backTo({ checksum, changed, notifications }: RecordsMark): number {
    this.#length = Math.max(checksum.bytes - this.#handed, 0);
    this.#handed = Math.min(checksum.bytes, this.#handed);
    this.#checksum = checksum;
    this.#count = checksum.records;
    this.#changed = new Set([...this.#changed].slice(0, changed));
    this.#notifications.length = notifications;
    // Some descriptions may be among it.
    this.#described?.clear();
    this.#lastNeeded = undefined;
    return this.#handed;
  }

  /** What it notifies, until the next one begins. */
  get notifications(): readonly Buffer[] {
    return this.#notifications;
  }

  /** Until the next one begins. */
  get changesLargeObjects(): boolean {
    return this.#changesLargeObjects;
  }

  /** By the text of its schema statements; until the next one begins. */
  get changesFiring(): boolean {
    return this.#changesFiring;
  }

  /** Until the next one begins. A function's changes of roles come as statements for the other nodes. */
  get mayChangeRoles(): boolean {
    return this.#namesRoles || this.#changed.has(`${OWN_SCHEMA}.replayed_statement`);
  }

  /** Hands over the rest. Answers the names of the tables that were changed. */
  end(): ReadonlySet<string> {
    this.#flush();
    this.#copier = undefined;
    this.#described = undefined;
    return this.#changed;
  }

  /** A RELATION, INSERT, UPDATE, DELETE, TRUNCATE or transactional MESSAGE; others are left out. */
  add(bytes: Buffer, at: number, end: number): void {
    switch (bytes[at]) {
      case Message.relation:
        // A copy from the pool of buffers would keep 8 kB alive for each relation.
        return this.#onRelation(Buffer.alloc(end - at, bytes.subarray(at, end)));
      case Message.insert:
      case Message.update:
      case Message.delete:
        if (this.#need(readRelationId(bytes, at))) this.#record(bytes, at, end);
        else if (bytes[at] === Message.insert) this.#onOwnRow(bytes.subarray(at, end));
        return;
      case Message.truncate:
        for (const id of readTruncate(bytes.subarray(at, end)).relations) this.#need(id);
        return this.#record(bytes, at, end);
      case Message.message:
        if (hasPrefix(bytes, at, HELD_PREFIX)) return;
        if (hasPrefix(bytes, at, DDL_PREFIX)) this.#noteStatement(bytes.subarray(at, end));
        this.#noteNotification(bytes, at, end);
        return this.#record(bytes, at, end);
      default:
    }
  }

  #noteStatement(told: Buffer): void {
    this.#changesFiring ||= FIRES_AS_REPLICA.test(told.toString('latin1'));
    this.#namesRoles ||= mayChangeRoles(told);
  }

  #noteNotification(bytes: Buffer, at: number, end: number): void {
    if (this.#described === undefined || !hasPrefix(bytes, at, NOTIFY_PREFIX)) return;
    this.#notifications.push(Buffer.from(readLogicalMessage(bytes.subarray(at, end)).content));
  }

  #onRelation(bytes: Buffer): void {
    const { id, schema, name } = readRelation(bytes);
    const own = isOwn(schema, name);
    this.#lastNeeded = undefined;
    this.#relations.set(id, { bytes, name: `${schema}.${name}`, own });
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
    this.#noteStatement(body);
    const record = Buffer.concat([Buffer.from([STATEMENT_RECORD]), body]);
    this.#record(record, 0, record.length);
  }

  #onLargeObject(insert: Buffer): void {
    const [, change, content] = readRowChange(insert).row ?? [];
    if (!Buffer.isBuffer(change)) throw new Error('a change of a large object was decoded without its description');
    this.#changesLargeObjects = true;
    // A bytea comes as text: \\x and two digits for each byte.
    const bytes = Buffer.isBuffer(content) ? Buffer.from(content.toString('latin1', 2), 'hex') : Buffer.alloc(0);
    const record = Buffer.concat([Buffer.from([LARGE_OBJECT_RECORD]), change, Buffer.from([0]), bytes]);
    this.#record(record, 0, record.length);
  }

  /** The next record is about this relation. False when it is one of this program's own. */
  #need(id: number): boolean {
    if (id === this.#lastNeeded) return true;
    const relation = this.#relations.get(id);
    if (relation === undefined) throw new Error(`pgoutput did not describe relation ${id}`);
    if (relation.own) return false;
    this.#changed.add(relation.name);
    if (this.#described !== undefined && !this.#described.has(id)) {
      this.#described.add(id);
      this.#record(relation.bytes, 0, relation.bytes.length);
    }
    this.#lastNeeded = id;
    return true;
  }

  #record(bytes: Buffer, at: number, end: number): void {
    if (this.#described === undefined) return;
    // It is handed over as it came, in a buffer of its own.
    const apart = isLarge(end - at);
    const needed = this.#length + 4 + (apart ? 0 : end - at);
    if (needed > this.#gathered.length) {
      // Behind a full chunk comes another one: it need not grow again step by step.
      const ample = this.#handed > 0 ? CHUNK + SMALLEST : Math.max(Math.min(2 * needed, CHUNK + SMALLEST), SMALLEST);
      const larger = Buffer.allocUnsafe(Math.max(needed, ample));
      this.#gathered.copy(larger, 0, 0, this.#length);
      this.#gathered = larger;
    }
    this.#gathered.writeUInt32BE(end - at, this.#length);
    if (!apart) this.#copy(bytes, at, end);
    this.#length = needed;
    this.#count += 1;
    if (apart || needed >= CHUNK) this.#flush();
    if (!apart) return;
    const body = bytes.subarray(at, end);
    this.#checksum = extendChecksum(this.#checksum, body, 0);
    this.#handed += body.length;
    this.#handOver(body);
  }

  #copy(bytes: Buffer, at: number, end: number): void {
    if (this.#handed === 0) bytes.copy(this.#gathered, this.#length + 4, at, end);
    else (this.#copier ??= new Copier()).copy(bytes, at, end, this.#gathered, this.#length + 4);
  }

  #flush(): void {
    if (this.#length === 0) return;
    this.#updateChecksum();
    const records = this.#gathered.subarray(0, this.#length);
    this.#gathered = Buffer.alloc(0);
    this.#length = 0;
    this.#handed += records.length;
    this.#handOver(records);
  }
}
