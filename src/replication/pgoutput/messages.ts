import { lsn, type Lsn } from '../../runtime/ids.ts';

/**
 * The type bytes of pgoutput's messages, protocol versions 3 and 4; see "Logical Replication Message Formats" in
 * PostgreSQL's manual. This file leaves tuples as bytes. `tuples.ts` parses them on the node that applies them.
 */
export const Message = {
  begin: 0x42, // B
  commit: 0x43, // C
  origin: 0x4f, // O
  relation: 0x52, // R
  type: 0x59, // Y
  insert: 0x49, // I
  update: 0x55, // U
  delete: 0x44, // D
  truncate: 0x54, // T
  message: 0x4d, // M
  beginPrepare: 0x62, // b
  prepare: 0x50, // P
  commitPrepared: 0x4b, // K
  rollbackPrepared: 0x72, // r
  streamStart: 0x53, // S
  streamStop: 0x45, // E
  streamAbort: 0x41, // A
  streamCommit: 0x63, // c
  streamPrepare: 0x70, // p
} as const;

interface Column {
  readonly name: string;
  /** Whether the column is part of the replica identity. */
  readonly key: boolean;
  readonly typeOid: number;
}

export interface Relation {
  readonly id: number;
  readonly schema: string;
  readonly name: string;
  /** pg_class.relreplident: d(efault), f(ull), i(ndex), n(othing). */
  readonly identity: string;
  readonly columns: readonly Column[];
}

/** Returns the error for a truncated or malformed message. */
export const damagedMessage = (): Error => new Error('a message of pgoutput is damaged');

/** Throws if the buffer is shorter than `end`. */
function expectBytes(bytes: Buffer, end: number): void {
  if (end > bytes.length) throw damagedMessage();
}

function cstring(bytes: Buffer, at: number): { text: string; next: number } {
  const end = bytes.indexOf(0, at);
  if (end < 0) throw damagedMessage();
  return { text: bytes.toString('utf8', at, end), next: end + 1 };
}

export function readLsn(bytes: Buffer, at: number): Lsn {
  expectBytes(bytes, at + 8);
  return lsn(bytes.readBigUInt64BE(at));
}

function uint32(bytes: Buffer, at: number): number {
  expectBytes(bytes, at + 4);
  return bytes.readUInt32BE(at);
}

/** Reads BEGIN PREPARE, which has two LSNs, a timestamp, the transaction ID and the gid. */
export function readBeginPrepare(
  bytes: Buffer,
  at: number,
): { prepareLsn: Lsn; endLsn: Lsn; xid: number; gid: string } {
  return {
    prepareLsn: readLsn(bytes, at + 1),
    endLsn: readLsn(bytes, at + 9),
    xid: uint32(bytes, at + 25),
    gid: cstring(bytes, at + 29).text,
  };
}

/** Reads STREAM PREPARE, which has a flags byte followed by the fields of BEGIN PREPARE. */
export function readStreamPrepare(bytes: Buffer, at: number): ReturnType<typeof readBeginPrepare> {
  return readBeginPrepare(bytes, at + 1);
}

/**
 * Reads the transaction ID at the start of STREAM START, STREAM ABORT, STREAM COMMIT, or a message inside a stream
 * block.
 */
export function readStreamXid(bytes: Buffer, at: number): number {
  return uint32(bytes, at + 1);
}

/**
 * Reads the ID of the aborted subtransaction from STREAM ABORT. It is the top-level ID if the whole transaction
 * aborted.
 */
export function readAbortedXid(bytes: Buffer, at: number): number {
  return uint32(bytes, at + 5);
}

/** Reads the transaction ID and the gid of COMMIT PREPARED. They follow the flags, two LSNs and a timestamp. */
export function readCommitPrepared(bytes: Buffer, at: number): { xid: number; gid: string } {
  return { xid: uint32(bytes, at + 26), gid: cstring(bytes, at + 30).text };
}

/** Reads the transaction ID and the gid of ROLLBACK PREPARED. They follow the flags, two LSNs and two timestamps. */
export function readRollbackPrepared(bytes: Buffer, at: number): { xid: number; gid: string } {
  return { xid: uint32(bytes, at + 34), gid: cstring(bytes, at + 38).text };
}

export function readBeginXid(bytes: Buffer, at: number): number {
  return uint32(bytes, at + 17);
}

/** Reads the relation's OID from an INSERT, UPDATE or DELETE message. */
export function readRelationId(bytes: Buffer, at: number): number {
  return uint32(bytes, at + 1);
}

export function readRelation(bytes: Buffer): Relation {
  const schema = cstring(bytes, 5);
  const name = cstring(bytes, schema.next);
  expectBytes(bytes, name.next + 3);
  const identity = String.fromCharCode(bytes[name.next]);
  const count = bytes.readUInt16BE(name.next + 1);
  const columns: Column[] = [];
  let at = name.next + 3;
  for (let i = 0; i < count; i++) {
    const key = (bytes[at] & 1) === 1;
    const column = cstring(bytes, at + 1);
    expectBytes(bytes, column.next + 8);
    columns.push({ name: column.text, key, typeOid: bytes.readUInt32BE(column.next) });
    at = column.next + 8;
  }
  // An empty schema name stands for pg_catalog.
  return {
    id: bytes.readUInt32BE(1),
    schema: schema.text === '' ? 'pg_catalog' : schema.text,
    name: name.text,
    identity,
    columns,
  };
}

/** A type that is not built in. For a domain, the schema and the name are those of its base type. */
export interface DataType {
  readonly oid: number;
  readonly schema: string;
  readonly name: string;
}

export function readType(bytes: Buffer): DataType {
  const schema = cstring(bytes, 5);
  return { oid: bytes.readUInt32BE(1), schema: schema.text || 'pg_catalog', name: cstring(bytes, schema.next).text };
}

export interface Truncate {
  readonly relations: readonly number[];
  readonly cascade: boolean;
  readonly restartIdentity: boolean;
}

export function readTruncate(bytes: Buffer): Truncate {
  expectBytes(bytes, 6);
  const count = bytes.readUInt32BE(1);
  expectBytes(bytes, 6 + 4 * count);
  const relations = Array.from({ length: count }, (_, i) => bytes.readUInt32BE(6 + 4 * i));
  return { relations, cascade: (bytes[5] & 1) !== 0, restartIdentity: (bytes[5] & 2) !== 0 };
}

export interface LogicalMessage {
  readonly transactional: boolean;
  readonly prefix: string;
  readonly content: Buffer;
}

export function readLogicalMessage(bytes: Buffer): LogicalMessage {
  const prefix = cstring(bytes, 10);
  expectBytes(bytes, prefix.next + 4);
  const length = bytes.readUInt32BE(prefix.next);
  expectBytes(bytes, prefix.next + 4 + length);
  return {
    transactional: (bytes[1] & 1) === 1,
    prefix: prefix.text,
    content: bytes.subarray(prefix.next + 4, prefix.next + 4 + length),
  };
}

/** Whether the logical message at `at` has this prefix. The rest of the message is not parsed. */
export function hasPrefix(bytes: Buffer, at: number, prefix: string): boolean {
  const start = at + 10;
  return bytes[start + prefix.length] === 0 && bytes.toString('latin1', start, start + prefix.length) === prefix;
}

/** Reads a timestamp, which counts microseconds from the year 2000, as Unix time in milliseconds. */
export const readTime = (bytes: Buffer, at: number): number =>
  Number(bytes.readBigInt64BE(at) / 1000n) + Date.UTC(2000, 0, 1);
