import { createHash } from 'node:crypto';
import type { LexicalSettings } from '../reading.ts';
import { Budget } from './budget.ts';
import type { ValueKind } from './schema.ts';
import type { Supplied, Term } from './terms.ts';

/** A value in its normalized spelling, such as `7` for `007`. Null means NULL, and undefined means unknown. */
export type Value = string | null | undefined;

interface Parameter {
  readonly bytes: Buffer | null;
  readonly isBinary: boolean;
  readonly type: number;
}

export const MAX_VALUES = 100;
/**
 * The longest IN list or array that is analyzed. A longer list would take too much work, and would probably have more
 * distinct values than a scope can list (MAX_VALUES).
 */
export const LONGEST_LIST = 2 * MAX_VALUES;
const LONGEST_VALUE = 64;
const LONGEST_INPUT = 16 * 1024;
/** The type OIDs of a parameter whose type the server infers: unspecified, and `unknown`. */
const UNTYPED = [0, 705];
const ELEMENT_TYPES: Partial<Record<number, number>> = {
  1000: 16,
  1005: 21,
  1007: 23,
  1009: 25,
  1015: 1043,
  1016: 20,
  2951: 2950,
};

/** Reads `count` length-prefixed values. Throws RangeError if the buffer is truncated. */
function fieldsAt(bytes: Buffer, start: number, count: number): (Buffer | null)[] {
  const fields: (Buffer | null)[] = [];
  for (let at = start; fields.length < count;) {
    const length = bytes.readInt32BE(at);
    at += 4 + Math.max(length, 0);
    if (length < -1 || at > bytes.length) throw new RangeError('invalid parameter length in Bind message');
    fields.push(length < 0 ? null : bytes.subarray(at - length, at));
  }
  return fields;
}

/** Reads the parameters of a Bind message, with their types from Parse. Throws RangeError if either is malformed. */
export function parametersOf(bind: Buffer, types: Buffer | undefined): Parameter[] {
  const formatsAt = bind.indexOf(0, bind.indexOf(0, 5) + 1) + 1;
  if (formatsAt < 7) throw new RangeError('unterminated name in Bind message');
  const formats = bind.readUInt16BE(formatsAt);
  const countAt = formatsAt + 2 + 2 * formats;
  return fieldsAt(bind, countAt + 2, bind.readUInt16BE(countAt)).map((bytes, at) => ({
    bytes,
    isBinary: formats > 0 && bind.readUInt16BE(formatsAt + 2 + (formats === 1 ? 0 : 2 * at)) === 1,
    type: types !== undefined && 2 + 4 * at < types.length ? types.readUInt32BE(2 + 4 * at) : 0,
  }));
}

/**
 * Supplies the constants and parameters of one execution of a statement, as normalized strings. Input texts must be
 * decoded as Latin-1, byte for byte.
 */
export class Values {
  readonly #literals: readonly string[];
  readonly #parameters: readonly Parameter[];
  readonly #reading: LexicalSettings;
  readonly #kinds: ReadonlyMap<number, ValueKind>;
  readonly #budget = new Budget();

  constructor(
    literals: readonly string[],
    parameters: readonly Parameter[],
    reading: LexicalSettings,
    kinds: ReadonlyMap<number, ValueKind>,
  ) {
    this.#literals = literals;
    this.#parameters = parameters;
    this.#reading = reading;
    this.#kinds = kinds;
  }

  /** The values that a term may have. Throws RangeError for a malformed binary array, or after too much work. */
  of(term: Term): Value[] {
    switch (term.type) {
      case 'null':
        return [null];
      case 'one of':
        return term.terms.flatMap((one) => this.of(one));
      case 'constant':
        return this.#fromText(term.text, term);
      case 'literal':
        return term.number === 0 ? [undefined] : this.#fromText(this.#literal(term.number), term);
      case 'parameter':
        return this.#parameter(this.#parameters[term.number - 1], term);
      default:
        return [undefined];
    }
  }

  #literal(number: number): string | undefined {
    const written = this.#literals.at(Math.abs(number) - 1) ?? '';
    if (written.length > LONGEST_INPUT) return undefined;
    this.#budget.spendOn(written);
    if (/^\d+$/.test(written)) return number < 0 ? `-${written}` : written;
    if (written.startsWith('$')) {
      const tag = written.indexOf('$', 1) + 1;
      return written.slice(tag, -tag);
    }
    if (!/^e?'/i.test(written)) return undefined;
    if (written.includes('\\') && !(this.#reading.standardStrings && written.startsWith("'"))) return undefined;
    const parts = written.slice(written.indexOf("'") + 1, -1).split("''");
    // SQL joins quoted strings that are separated by a newline into one constant. A quote that is not doubled indicates
    // such a constant. Treat its value as unknown.
    return parts.some((part) => part.includes("'")) ? undefined : parts.join("'");
  }

  #parameter(parameter: Parameter | undefined, term: Supplied): Value[] {
    if (parameter === undefined) return [undefined];
    const { bytes, isBinary, type } = parameter;
    const { kind, isArray = false } = term;
    if (bytes === null) return [null];
    if (!UNTYPED.includes(type) && this.#kinds.get(isArray ? (ELEMENT_TYPES[type] ?? 0) : type) !== kind)
      return [undefined];
    if (bytes.length > LONGEST_INPUT) return [undefined];
    if (!isBinary) return this.#fromText(bytes.toString('latin1'), term);
    if (!isArray) return [this.#fromBinary(bytes, kind)];
    // The header of array_send: dimensions, flags, element type, and the length and lower bound of each dimension.
    if (bytes.readInt32BE(0) === 0) return [];
    if (bytes.readInt32BE(0) !== 1 || this.#kinds.get(bytes.readUInt32BE(8)) !== kind) return [undefined];
    if (bytes.readInt32BE(12) > LONGEST_LIST) return [undefined];
    this.#budget.spend(bytes.readUInt32BE(12));
    return fieldsAt(bytes, 20, bytes.readUInt32BE(12)).map((field) => field && this.#fromBinary(field, kind));
  }

  #fromBinary(bytes: Buffer, kind: ValueKind | undefined): Value {
    if (kind === 'boolean') return bytes.length === 1 ? String(bytes[0] !== 0) : undefined;
    if (kind !== 'integer') return this.#canonical(bytes.toString(kind === 'uuid' ? 'hex' : 'latin1'), kind);
    if (bytes.length === 8) return String(bytes.readBigInt64BE());
    return bytes.length === 2 || bytes.length === 4 ? String(bytes.readIntBE(0, bytes.length)) : undefined;
  }

  #fromText(text: string | undefined, { kind, isArray = false }: Supplied): Value[] {
    if (text === undefined || text.length > LONGEST_INPUT) return [undefined];
    if (!isArray) return [this.#canonical(text, kind)];
    if (text === '{}') return [];
    if (!text.startsWith('{') || !text.endsWith('}')) return [undefined];
    const elements = text.slice(1, -1).split(',', LONGEST_LIST + 1);
    this.#budget.spend(elements.length);
    if (elements.length > LONGEST_LIST) return [undefined];
    return elements.map((element) => {
      this.#budget.spendOn(element);
      const word = /^ *("[^"\\]*"|[^\s"\\{}]+) *$/.exec(element)?.[1];
      if (word === undefined) return undefined;
      return word.toLowerCase() === 'null' ? null : this.#canonical(word.replaceAll('"', ''), kind);
    });
  }

  #canonical(text: string, kind: ValueKind | undefined): Value {
    this.#budget.spendOn(text);
    switch (kind) {
      case 'integer':
        if (/^-?[1-9]\d{0,18}$/.test(text)) return text;
        return /^ *[+-]?\d{1,30} *$/.test(text) ? String(BigInt(text)) : undefined;
      case 'boolean':
        if (/^(?:t|true|y|yes|on|1)$/i.test(text)) return 'true';
        return /^(?:f|false|n|no|off|0)$/i.test(text) ? 'false' : undefined;
      case 'uuid':
        return /^(\w{8})(\w{4})(\w{4})(\w{4})(\w{12})$/
          .exec(text.replaceAll(/[{}-]/g, '').toLowerCase())
          ?.slice(1)
          .join('-');
      case 'text': {
        const isAscii = !/[\x80-\xff]/.test(text);
        // A value with trailing spaces counts as unknown, because an assignment to varchar(n) may cut them off.
        if (text.endsWith(' ') || text.includes('\0') || !(isAscii || this.#reading.encoding === 'UTF8'))
          return undefined;
        // The hash is longer than LONGEST_VALUE, so it cannot equal an unhashed value.
        if (text.length > LONGEST_VALUE) return `#${createHash('sha256').update(text, 'latin1').digest('hex')}`;
        return Buffer.from(text, 'latin1').toString();
      }
      case undefined:
        return undefined;
    }
  }
}
