import { Frontend } from './codes.ts';
import { isLarge } from './large-message.ts';

/** A parameter in text format; null for SQL NULL. */
export type Parameter = Buffer | null;

/** A string is sent in UTF-8. A name or text in another client_encoding is given as bytes. */
export type Text = string | Buffer;

/** A parameter in text or binary format. The value is undefined for SQL NULL. */
export interface FormattedParameter {
  readonly binary: boolean;
  readonly value: Buffer | undefined;
}

const STATEMENT = 0x53; // S
const PORTAL = 0x50; // P
const NO_TYPES = Buffer.alloc(2);
const NO_VALUES = Buffer.alloc(6);

/**
 * Returns the number of bytes of `text` that need no space in the write buffer. A large Buffer needs none, because the
 * writer keeps a reference to it. Any other text is copied, and yields 0.
 */
const uncopied = (text: Text): number => (typeof text !== 'string' && isLarge(text.length) ? text.length : 0);

const FIRST_SIZE = 4096;
/**
 * `take` copies output of up to this many bytes. For more, it hands over the write buffer itself and allocates a new
 * one: that is cheaper than the copy, and the writer does not keep a large buffer.
 */
const MAX_COPIED_OUTPUT = 256 * 1024;

/**
 * Encodes frontend messages into one growing buffer; see "Message Formats" in PostgreSQL's manual. `take` returns
 * everything written since the last `take`. The result is normally a copy, because the buffer is reused.
 */
export class FrontendWriter {
  #buffer: Buffer;
  #length = 0;
  /**
   * The output that precedes the contents of `#buffer`. Large values are added to this list by reference, because
   * copying them would block the event loop.
   */
  #before: Buffer[] = [];
  #lengthBefore = 0;

  constructor(size = FIRST_SIZE) {
    this.#buffer = Buffer.allocUnsafe(size);
  }

  get length(): number {
    return this.#lengthBefore + this.#length;
  }

  /** Like `take`, but returns a list of buffers, so that large values are not copied. */
  takeParts(): readonly Buffer[] {
    const before = this.#before;
    this.#before = [];
    this.#lengthBefore = 0;
    return this.#length > 0 || before.length === 0 ? [...before, this.#takeBuffer()] : before;
  }

  take(): Buffer {
    return this.#before.length === 0 ? this.#takeBuffer() : Buffer.concat(this.takeParts());
  }

  #takeBuffer(): Buffer {
    const length = this.#length;
    this.#length = 0;
    if (length > MAX_COPIED_OUTPUT) {
      const large = this.#buffer.subarray(0, length);
      this.#buffer = Buffer.allocUnsafe(FIRST_SIZE);
      return large;
    }
    const bytes = Buffer.allocUnsafe(length);
    this.#buffer.copy(bytes, 0, 0, length);
    return bytes;
  }

  /** Writes a Query message of the simple query protocol. */
  query(sql: Text): this {
    const size = Buffer.byteLength(sql);
    this.#begin(Frontend.query, size + 1, uncopied(sql));
    this.#string(sql, size);
    return this;
  }

  /**
   * Writes a Parse message. An empty name selects the unnamed statement. `types` is the encoded list of parameter
   * types, as from `parameterTypes`. Without it, the server infers the types.
   */
  parse(name: Text, sql: Text, types: Buffer = NO_TYPES): this {
    const nameSize = Buffer.byteLength(name);
    const size = Buffer.byteLength(sql);
    const uncopiedBytes = uncopied(name) + uncopied(sql) + uncopied(types);
    this.#begin(Frontend.parse, nameSize + 1 + size + 1 + types.length, uncopiedBytes);
    this.#string(name, nameSize);
    this.#string(sql, size);
    if (types === NO_TYPES) this.#int16(0);
    else this.#value(types);
    return this;
  }

  /** Writes a Bind message for the unnamed portal, with parameters and results in text format. */
  bind(statement: string, parameters: readonly Parameter[]): this {
    const nameSize = Buffer.byteLength(statement);
    let size = 1 + nameSize + 1 + 2 + 2 + 2;
    let uncopiedBytes = 0;
    for (const parameter of parameters) {
      const length = parameter?.length ?? 0;
      size += 4 + length;
      if (isLarge(length)) uncopiedBytes += length;
    }
    this.#begin(Frontend.bind, size, uncopiedBytes);
    this.#buffer[this.#length++] = 0;
    this.#string(statement, nameSize);
    this.#int16(0);
    this.#int16(parameters.length);
    for (const parameter of parameters) {
      if (parameter === null) {
        this.#int32(-1);
      } else {
        this.#int32(parameter.length);
        this.#value(parameter);
      }
    }
    this.#int16(0);
    return this;
  }

  /**
   * Writes a Bind message for a named portal. `values` is the encoded rest of the message: the parameter formats, the
   * parameters and the result formats.
   */
  bindPortal(portal: string, statement: string, values: Buffer = NO_VALUES): this {
    const portalSize = Buffer.byteLength(portal);
    const nameSize = Buffer.byteLength(statement);
    this.#begin(Frontend.bind, portalSize + 1 + nameSize + 1 + values.length, uncopied(values));
    this.#string(portal, portalSize);
    this.#string(statement, nameSize);
    this.#value(values);
    return this;
  }

  /** Writes an Execute message without a row limit. */
  execute(portal = ''): this {
    const size = portal === '' ? 0 : Buffer.byteLength(portal);
    this.#begin(Frontend.execute, size + 1 + 4);
    this.#string(portal, size);
    this.#int32(0);
    return this;
  }

  /** Writes Parse, Bind and Execute for one statement, using the unnamed statement and portal. */
  run(sql: string, parameters: readonly Parameter[] = []): this {
    return this.parse('', sql).bind('', parameters).execute();
  }

  closeStatement(name: Text): this {
    return this.#named(Frontend.close, STATEMENT, name);
  }

  closePortal(name: Text): this {
    return this.#named(Frontend.close, PORTAL, name);
  }

  describePortal(name: Text): this {
    return this.#named(Frontend.describe, PORTAL, name);
  }

  /** Writes a FunctionCall message, with arguments and result in text format. The arguments must be ASCII. */
  functionCall(oid: number, values: readonly (string | null)[]): this {
    let size = 4 + 2 + 2 + 2;
    for (const value of values) size += 4 + (value?.length ?? 0);
    this.#begin(Frontend.functionCall, size);
    this.#int32(oid | 0);
    this.#int16(0);
    this.#int16(values.length);
    for (const value of values) {
      this.#int32(value?.length ?? -1);
      if (value !== null) this.#length += this.#buffer.write(value, this.#length, 'latin1');
    }
    this.#int16(0);
    return this;
  }

  sync(): this {
    this.#begin(Frontend.sync, 0);
    return this;
  }

  flush(): this {
    this.#begin(Frontend.flush, 0);
    return this;
  }

  /**
   * Writes a CopyData message. Large data is referenced and not copied, so the caller must not modify it afterwards.
   */
  copyData(data: Buffer): this {
    this.#begin(Frontend.copyData, data.length, isLarge(data.length) ? data.length : 0);
    this.#value(data);
    return this;
  }

  copyDone(): this {
    this.#begin(Frontend.copyDone, 0);
    return this;
  }

  copyFail(reason: string): this {
    const size = Buffer.byteLength(reason);
    this.#begin(Frontend.copyFail, size + 1);
    this.#string(reason, size);
    return this;
  }

  terminate(): this {
    this.#begin(Frontend.terminate, 0);
    return this;
  }

  #named(type: number, kind: number, name: Text): this {
    const size = Buffer.byteLength(name);
    this.#begin(type, 1 + size + 1, uncopied(name));
    this.#buffer[this.#length++] = kind;
    this.#string(name, size);
    return this;
  }

  #value(value: Buffer): void {
    if (!isLarge(value.length)) {
      value.copy(this.#buffer, this.#length);
      this.#length += value.length;
      return;
    }
    this.#before.push(this.#buffer.subarray(0, this.#length), value);
    this.#lengthBefore += this.#length + value.length;
    this.#buffer = this.#buffer.subarray(this.#length);
    this.#length = 0;
  }

  /**
   * Writes a message header, and reserves space for a body of `size` bytes. No space is reserved for the
   * `uncopiedBytes` of the body that are added by reference.
   */
  #begin(type: number, size: number, uncopiedBytes = 0): void {
    const needed = this.#length + 5 + size - uncopiedBytes;
    if (needed > this.#buffer.length) {
      const larger = Buffer.allocUnsafe(Math.max(this.#buffer.length * 2, needed));
      this.#buffer.copy(larger, 0, 0, this.#length);
      this.#buffer = larger;
    }
    this.#buffer[this.#length++] = type;
    this.#int32(size + 4);
  }

  #string(text: Text, size: number): void {
    if (typeof text !== 'string') this.#value(text);
    else if (size > 0) this.#length += this.#buffer.write(text, this.#length, size);
    this.#buffer[this.#length++] = 0;
  }

  #int16(value: number): void {
    this.#length = this.#buffer.writeUInt16BE(value, this.#length);
  }

  #int32(value: number): void {
    this.#length = this.#buffer.writeInt32BE(value, this.#length);
  }
}

/** Encodes parameter type OIDs as the `types` argument of `FrontendWriter.parse`. */
export function parameterTypes(oids: readonly number[]): Buffer {
  return Buffer.concat([int16(oids.length), ...oids.map(int32)]);
}

/** Encodes parameters as the `values` argument of `FrontendWriter.bindPortal`, requesting results in text format. */
export function parameterValues(parameters: readonly FormattedParameter[]): Buffer {
  const count = int16(parameters.length);
  const formats = parameters.map(({ binary }) => int16(binary ? 1 : 0));
  const values = parameters.flatMap(({ value }) => (value === undefined ? [int32(-1)] : [int32(value.length), value]));
  return Buffer.concat([count, ...formats, count, ...values, int16(0)]);
}

const int16 = (value: number): Buffer => Buffer.from([value >> 8, value]);
const int32 = (value: number): Buffer => Buffer.from([value >> 24, value >> 16, value >> 8, value]);
