import { createHash } from 'node:crypto';
import { LONG_LIST } from '../core/scopes.ts';
import type { LexicalSettings } from '../text/reading.ts';
import { Budget } from './budget.ts';
import type { ValueKind } from './schema.ts';
import type { Shape } from './shape.ts';
import { fromBinary, fromText, isAscii, LONGEST_VALUE, rounded } from './spellings.ts';
import { isConvertible } from './terms.ts';
import type { Conversion, Supplied, Term } from './terms.ts';

/** A value in its normalized spelling, such as `7` for `007`. Null means NULL, and undefined means unknown. */
export type Value = string | null | undefined;

interface Parameter {
  readonly bytes: Buffer | null;
  readonly isBinary: boolean;
  readonly type: number;
}

export const MAX_VALUES: number = LONG_LIST;
/**
 * The longest IN list or array that is analyzed. A longer list would take too much work, and would probably have more
 * distinct values than a scope can list (MAX_VALUES).
 */
export const LONGEST_LIST = 2 * MAX_VALUES;
const LONGEST_INPUT = 16 * 1024;
/** The type OIDs of a parameter whose type the server infers: unspecified, and `unknown`. */
const UNTYPED = [0, 705];
/**
 * The kinds whose input a related type also accepts, with another meaning. An untyped parameter gets its type from its
 * first use, so in `VALUES ($1::date, $1)` a timestamp column receives a date.
 */
const NEEDS_OWN_TYPE: readonly ValueKind[] = ['numeric', 'date', 'timestamp', 'timestamptz', 'inet'];
/** The element type of each built-in array type, by OID. */
export const ELEMENT_TYPES: Partial<Record<number, number>> = {
  1000: 16,
  1001: 17,
  1005: 21,
  1007: 23,
  1009: 25,
  1014: 1042,
  1015: 1043,
  1016: 20,
  1041: 869,
  1115: 1114,
  1182: 1082,
  1185: 1184,
  1231: 1700,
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
  readonly #shape: Shape;
  readonly #parameters: readonly Parameter[];
  readonly #reading: LexicalSettings;
  readonly #kinds: ReadonlyMap<number, ValueKind>;
  readonly #budget = new Budget();
  #repeated: ReadonlySet<number> | undefined;

  constructor(
    shape: Shape,
    parameters: readonly Parameter[],
    reading: LexicalSettings,
    kinds: ReadonlyMap<number, ValueKind>,
  ) {
    this.#shape = shape;
    this.#parameters = parameters;
    this.#reading = reading;
    this.#kinds = kinds;
  }

  /** True if one row of the statement's shape may stand for many rows of its VALUES list. */
  get hasMergedRows(): boolean {
    return this.#shape.alternatives !== undefined;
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
      case 'parameter': {
        const { type, number } = term;
        const all = this.#shape.alternatives?.get(type === 'literal' ? String(Math.abs(number)) : `$${number}`);
        if (all === undefined) return this.#numbered(number, term);
        this.#budget.spend(all.size);
        return [...all].flatMap((one) => this.#numbered(Math.sign(number) * one, term));
      }
      default:
        return [undefined];
    }
  }

  /** The known values of a term, in full length. */
  texts(term: Term): string[] {
    return this.of('kind' in term ? { ...term, isVerbatim: true } : term).filter((value) => typeof value === 'string');
  }

  #numbered(number: number, term: Supplied): Value[] {
    if (number === 0) return [undefined];
    return term.type === 'literal' ? this.#fromText(this.#literal(number), term) : this.#parameter(number, term);
  }

  #literal(number: number): string | undefined {
    const written = this.#shape.literals.at(Math.abs(number) - 1) ?? '';
    if (written.length > LONGEST_INPUT) return undefined;
    this.#budget.spendOn(written);
    if (/^\d/.test(written)) return number < 0 ? `-${written}` : written;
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

  #parameter(number: number, term: Supplied): Value[] {
    const parameter = this.#parameters.at(number - 1);
    const { kind, isArray = false, conversions = [] } = term;
    if (parameter === undefined || kind === undefined) return [undefined];
    const { bytes, isBinary, type } = parameter;
    if (bytes === null) return [null];
    if (UNTYPED.includes(type))
      return NEEDS_OWN_TYPE.includes(kind) && this.#isRepeated(number)
        ? [undefined]
        : this.#fromBytes(bytes, isBinary, term);
    const declared = this.#kinds.get(isArray ? (ELEMENT_TYPES[type] ?? 0) : type);
    if (declared === kind) return this.#fromBytes(bytes, isBinary, term);
    if (declared === undefined || !isConvertible(declared, kind)) return [undefined];
    return this.#fromBytes(bytes, isBinary, { ...term, kind: declared, conversions: [{ kind }, ...conversions] });
  }

  #isRepeated(number: number): boolean {
    if (this.#repeated === undefined) {
      const sorted = this.#shape.parameters.toSorted((a, b) => a - b);
      this.#repeated = new Set(sorted.filter((one, at) => one === sorted[at + 1]));
    }
    return this.#repeated.has(number);
  }

  #fromBytes(bytes: Buffer, isBinary: boolean, term: Supplied): Value[] {
    const { kind, isArray = false } = term;
    if (bytes.length > LONGEST_INPUT) return [undefined];
    if (!isBinary) return this.#fromText(bytes.toString('latin1'), term);
    if (!isArray) return [this.#canonical(bytes, term)];
    // The parameter need not be an array, because a call is analyzed for every overload of the function.
    if (bytes.length < 12) return [undefined];
    // The header of array_send: dimensions, flags, element type, and the length and lower bound of each dimension.
    if (bytes.readInt32BE(0) === 0) return [];
    if (bytes.readInt32BE(0) !== 1 || this.#kinds.get(bytes.readUInt32BE(8)) !== kind) return [undefined];
    if (bytes.readInt32BE(12) > LONGEST_LIST) return [undefined];
    this.#budget.spend(bytes.readUInt32BE(12));
    return fieldsAt(bytes, 20, bytes.readUInt32BE(12)).map((field) => field && this.#canonical(field, term));
  }

  #fromText(text: string | undefined, term: Supplied): Value[] {
    if (text === undefined || text.length > LONGEST_INPUT) return [undefined];
    if (term.isArray !== true) return [this.#canonical(text, term)];
    if (text === '{}') return [];
    if (!text.startsWith('{') || !text.endsWith('}')) return [undefined];
    const elements = text.slice(1, -1).split(',', LONGEST_LIST + 1);
    this.#budget.spend(elements.length);
    if (elements.length > LONGEST_LIST) return [undefined];
    return elements.map((element) => {
      this.#budget.spendOn(element);
      const word = /^ *("[^"\\]*"|[^\s"\\{}]+) *$/.exec(element)?.[1];
      if (word === undefined) return undefined;
      return word.toLowerCase() === 'null' ? null : this.#canonical(word.replaceAll('"', ''), term);
    });
  }

  #canonical(input: string | Buffer, { kind, conversions = [], isVerbatim = false }: Supplied): Value {
    if (kind === undefined) return undefined;
    this.#budget.spendOn(input);
    let value = typeof input === 'string' ? fromText(input, kind) : fromBinary(input, kind);
    for (const conversion of conversions) if (value !== undefined) value = convert(value, conversion);
    if (value === undefined) return undefined;
    if (this.#reading.encoding !== 'UTF8' && !isAscii(value)) return undefined;
    // The hash is longer than LONGEST_VALUE, so it cannot equal an unhashed value.
    if (value.length > LONGEST_VALUE && !isVerbatim)
      return `#${createHash('sha256').update(value, 'latin1').digest('hex')}`;
    // Copy the value. It may be a slice of the statement's text, which it would keep in memory.
    return kind === 'integer' ? value : Buffer.from(value, 'latin1').toString();
  }
}

function convert(value: string, { kind, scale, case: newCase }: Conversion): string | undefined {
  if (scale !== undefined) return rounded(value, kind, scale);
  if (newCase === undefined) return fromText(value, kind);
  // Within ASCII, only the letter I depends on the locale: Turkish has it with and without a dot.
  if (!isAscii(value) || value.includes(newCase === 'lower' ? 'I' : 'i')) return undefined;
  return newCase === 'lower' ? value.toLowerCase() : value.toUpperCase();
}
