import { deserialize, serialize } from 'node:v8';
import { PgError } from '../runtime/errors.ts';

/** The size in bytes of a frame's header, which contains the length of the body. */
export const HEADER_SIZE = 4;

/** The form of a PgError inside a frame. V8's serializer alone would keep only the error's message. */
interface CarriedError {
  readonly carriedError: ConstructorParameters<typeof PgError>;
}

/**
 * Encodes a value as a frame. The format may change freely: it is never stored, and both processes run the same
 * version.
 */
export function encodeFrame(value: unknown): Buffer {
  const body = serialize(mapDeep(value, encodeError));
  const frame = Buffer.allocUnsafe(HEADER_SIZE + body.length);
  frame.writeUInt32BE(body.length);
  frame.set(body, HEADER_SIZE);
  return frame;
}

/** Decodes a frame whose header has been removed. */
export const decodeBody = (body: Buffer): unknown => mapDeep(deserialize(body), decodeError);

/** Cuts a stream into frames. */
export class FrameReader {
  #chunks: Buffer[] = [];
  #length = 0;
  #needed = HEADER_SIZE;

  /** Returns the values of the frames that this chunk completes. */
  push(chunk: Buffer): unknown[] {
    this.#chunks.push(chunk);
    this.#length += chunk.length;
    if (this.#length < this.#needed) return [];
    let bytes = this.#chunks.length === 1 ? chunk : Buffer.concat(this.#chunks);
    const values: unknown[] = [];
    for (;;) {
      this.#needed = bytes.length < HEADER_SIZE ? HEADER_SIZE : HEADER_SIZE + bytes.readUInt32BE();
      if (bytes.length < this.#needed) break;
      values.push(decodeBody(bytes.subarray(HEADER_SIZE, this.#needed)));
      bytes = bytes.subarray(this.#needed);
    }
    this.#chunks = bytes.length === 0 ? [] : [bytes];
    this.#length = bytes.length;
    return values;
  }
}

function encodeError(value: object): CarriedError | undefined {
  if (!(value instanceof PgError)) return undefined;
  const { sqlstate, message, severity, detail, hint, position, fields } = value;
  return { carriedError: [sqlstate, message, { severity, detail, hint, position, fields }] };
}

const decodeError = (value: object): PgError | undefined =>
  'carriedError' in value ? new PgError(...(value as CarriedError).carriedError) : undefined;

/**
 * Recursively replaces each object for which `replace` returns a value. Only the arrays and plain objects that contain
 * such an object are copied.
 */
function mapDeep(value: unknown, replace: (value: object) => object | undefined): unknown {
  if (typeof value !== 'object' || value === null) return value;
  const isArray = Array.isArray(value);
  if (!isArray) {
    const replaced = replace(value);
    if (replaced !== undefined || Object.getPrototypeOf(value) !== Object.prototype) return replaced ?? value;
  }
  const fields = value as Record<string | number, unknown>;
  let copy: typeof fields | undefined;
  for (const key of isArray ? value.keys() : Object.keys(value)) {
    const mapped = mapDeep(fields[key], replace);
    if (!Object.is(mapped, fields[key])) (copy ??= Object.assign(isArray ? [] : {}, fields))[key] = mapped;
  }
  return copy ?? value;
}
