import type { UserType } from '../../../catalog/user-types.ts';
import type { LogIndex } from '../../../runtime/ids.ts';
import type { Acl, CopiedRole, Membership, ParameterAcl, RoleSetting } from './roles.ts';

/**
 * A logical copy is a stream of frames, `[u32 length][u8 kind][payload]`. The payload is JSON or a piece of COPY data.
 * The frames come in the order in which they are loaded:
 *
 * 1. The header.
 * 2. For each database: its definition, its schema without indexes, constraints and triggers, and then its tables.
 * 3. For each database: the rest of its schema.
 * 4. The end marker.
 */
export type CopyFrame =
  | { readonly type: 'header'; readonly header: CopyHeader }
  | { readonly type: 'database'; readonly database: DatabaseDefinition }
  /** Statements to run in the database of the latest `database` frame. */
  | { readonly type: 'sql'; readonly sql: string }
  | { readonly type: 'table'; readonly table: CopiedTable }
  | { readonly type: 'data'; readonly bytes: Buffer }
  /** `rows` is the row count that COPY reported on the donor. */
  | { readonly type: 'table-end'; readonly rows: number }
  /** The rest of a database's schema, such as indexes and constraints, to create when all rows are loaded. */
  | { readonly type: 'rest'; readonly database: string; readonly sql: string }
  | { readonly type: 'end' };

/** The first frame of a logical copy. The receiver uses it to check whether it can load the copy. */
export interface CopyHeader {
  readonly format: typeof COPY_FORMAT;
  /** The donor's node ID. */
  readonly node: number;
  readonly major: number;
  /** The copy contains exactly the commits up to this log index, in all databases. */
  readonly index: LogIndex;
  readonly databases: readonly string[];
  /** The keys of `databases` in the decision log, in the same order. */
  readonly keys: readonly string[];
  /** Databases that the configuration may still list, but that are no longer part of the cluster. */
  readonly former: readonly string[];
  readonly extensions: readonly { readonly name: string; readonly version: string }[];
  readonly roles: readonly CopiedRole[];
  readonly memberships: readonly Membership[];
  /** The same with a row for each grantor, from PostgreSQL 16 on. */
  readonly grants?: readonly Membership[];
  readonly parameters: readonly ParameterAcl[];
  readonly settings: readonly RoleSetting[];
}

export interface DatabaseDefinition {
  readonly name: string;
  /** Names of options of CREATE DATABASE, and their values as SQL. */
  readonly options: readonly (readonly [name: string, value: string])[];
  readonly owner: string;
  readonly acl: Acl;
  readonly comment: string | null;
  readonly hasPublic: boolean;
  /** The types with their OIDs on the donor. */
  readonly types: readonly UserType[];
}

export interface CopiedTable {
  readonly schema: string;
  readonly name: string;
  /** The loader temporarily turns a materialized view into a table, so that COPY can write to it. */
  readonly kind: 'table' | 'materialized view';
  /** The columns whose values are sent. A generated column is included only if it calls a user's function. */
  readonly columns: readonly string[];
}

export const COPY_FORMAT = 1;

const KIND = { json: 0, data: 1 } as const;
/** Maximum frame size in bytes. It is large because the statements of a whole schema are sent in one frame. */
const MAX_FRAME = 1024 * 1024 * 1024;

/** Encodes a JSON frame. Use `encodeData` for COPY data. */
export function encodeFrame(frame: Exclude<CopyFrame, { type: 'data' }>): Buffer {
  return encode(KIND.json, Buffer.from(JSON.stringify(frame)));
}

export function encodeData(bytes: Uint8Array): Buffer {
  return encode(KIND.data, bytes);
}

function encode(kind: number, payload: Uint8Array): Buffer {
  const frame = Buffer.allocUnsafe(5 + payload.length);
  frame.writeUInt32BE(1 + payload.length);
  frame[4] = kind;
  frame.set(payload, 5);
  return frame;
}

/** Reassembles frames from a byte stream that may be split at any position. */
export class FrameSplitter {
  #buffered: Buffer[] = [];
  #bufferedLength = 0;
  #needed = 4;

  /** Whether no partial frame is buffered. */
  get isEmpty(): boolean {
    return this.#bufferedLength === 0;
  }

  /**
   * Adds bytes, and returns the frames that they complete. Data frames may be views into `bytes`. Throws if the stream
   * is not a logical copy.
   */
  push(bytes: Buffer): CopyFrame[] {
    this.#buffered.push(bytes);
    this.#bufferedLength += bytes.length;
    if (this.#bufferedLength < this.#needed) return [];
    let rest = this.#buffered.length === 1 ? bytes : Buffer.concat(this.#buffered);
    const frames: CopyFrame[] = [];
    this.#needed = 4;
    while (rest.length >= 4) {
      const length = rest.readUInt32BE();
      if (length === 0 || length > MAX_FRAME) throw notACopyError();
      this.#needed = 4 + length;
      if (rest.length < this.#needed) break;
      frames.push(decode(rest.subarray(4, this.#needed)));
      rest = rest.subarray(this.#needed);
      this.#needed = 4;
    }
    this.#buffered = rest.length === 0 ? [] : [rest];
    this.#bufferedLength = rest.length;
    return frames;
  }
}

function decode(body: Buffer): CopyFrame {
  switch (body[0]) {
    case KIND.data:
      return { type: 'data', bytes: body.subarray(1) };
    case KIND.json:
      return readFrame(body.toString('utf8', 1));
    default:
      throw notACopyError();
  }
}

function readFrame(text: string): CopyFrame {
  let frame: Partial<CopyFrame> | null;
  try {
    frame = JSON.parse(text) as typeof frame;
  } catch {
    frame = null;
  }
  if (typeof frame?.type !== 'string') throw notACopyError();
  return frame as CopyFrame;
}

const notACopyError = (): Error => new Error('the donor did not send a logical copy');
