import * as fc from 'fast-check';
import { expect } from 'vitest';
import { numberFrom } from './seed.ts';

/** The number of inputs of each property. A failure names its seed. */
const RUNS = numberFrom('PGMM_FUZZ_RUNS', 100);

/** Checks a property with generated inputs, and shrinks an input that fails. */
export async function holds<T>(inputs: fc.Arbitrary<T>, check: (input: T) => void | Promise<void>): Promise<void> {
  const property = fc.property(inputs, async (input) => {
    await check(input);
  });
  await fc.assert(property, { numRuns: RUNS });
}

/** Boundary values for lengths and counts. */
const EXTREMES = [0, 1, 3, 4, 0x7f, 0xff, 0x7fff, 0xffff, 0x3fffffff, 0x40000000, 0x7fffffff, 0x80000000, 0xffffffff];

/** A position as a fraction of the length, so that it fits any input. */
const place = fc.double({ min: 0, max: 1, maxExcluded: true, noNaN: true });
const change = fc.oneof(
  fc.record({ what: fc.constant('set' as const), at: place, byte: fc.integer({ min: 0, max: 255 }) }),
  fc.record({ what: fc.constant('cut' as const), at: place }),
  fc.record({ what: fc.constant('drop' as const), at: place, length: fc.integer({ min: 1, max: 9 }) }),
  fc.record({ what: fc.constant('double' as const), at: place, length: fc.integer({ min: 1, max: 40 }) }),
  fc.record({ what: fc.constant('insert' as const), at: place, bytes: fc.uint8Array({ maxLength: 9 }) }),
  fc.record({
    what: fc.constant('number' as const),
    at: place,
    value: fc.constantFrom(...EXTREMES),
    size: fc.constantFrom(2, 4),
    littleEndian: fc.boolean(),
  }),
);
type Change = typeof change extends fc.Arbitrary<infer T> ? T : never;

function apply(bytes: Buffer, one: Change): Buffer {
  const at = Math.floor(one.at * bytes.length);
  const joined = (...parts: Uint8Array[]): Buffer => Buffer.concat([bytes.subarray(0, at), ...parts]);
  switch (one.what) {
    case 'set':
      return joined(Buffer.from([one.byte]), bytes.subarray(at + 1));
    case 'cut':
      return joined();
    case 'drop':
      return joined(bytes.subarray(at + one.length));
    case 'double':
      return joined(bytes.subarray(at, at + one.length), bytes.subarray(at));
    case 'insert':
      return joined(one.bytes, bytes.subarray(at));
    case 'number': {
      const number = Buffer.alloc(4);
      if (one.littleEndian) number.writeUInt32LE(one.value);
      else number.writeUInt32BE(one.size === 2 ? (one.value << 16) >>> 0 : one.value);
      return joined(number.subarray(0, one.size), bytes.subarray(at + one.size));
    }
  }
}

/**
 * Generates valid input with changed, missing or extra bytes, or with extreme length fields. One input in ten is
 * entirely random.
 */
export function damaged(valid: fc.Arbitrary<Buffer>): fc.Arbitrary<Buffer> {
  const changed = fc
    .tuple(valid, fc.array(change, { minLength: 1, maxLength: 4 }))
    .map(([bytes, changes]) => changes.reduce(apply, bytes));
  const random = fc.uint8Array({ maxLength: 200 }).map((bytes) => Buffer.from(bytes));
  return fc.oneof({ weight: 9, arbitrary: changed }, { weight: 1, arbitrary: random });
}

/** Where to cut a stream; see `cut`. */
export const cuts = fc.array(place, { maxLength: 12 });

/** Splits the bytes at the given fractions of their length. */
export function cut(bytes: Buffer, at: readonly number[]): Buffer[] {
  const places = at.map((one) => Math.floor(one * bytes.length)).sort((a, b) => a - b);
  return [0, ...places].map((from, i) => bytes.subarray(from, places[i] ?? bytes.length));
}

/** Matches the JavaScript engine's own error messages, which do not tell a user what is wrong with the input. */
const FROM_WITHIN =
  /Cannot (?:read|destructure|convert|mix)|is not (?:iterable|a function|defined|valid JSON)|out of (?:range|bounds)|Invalid (?:array|typed array|string|count) |Unexpected (?:token|end)|argument must be|call stack|allocation failed|undefined|NaN/;

/**
 * Runs a parser, and returns its result, or undefined if it rejects the input. A rejection must be the parser's own
 * error, not one of the JavaScript engine.
 */
export function refusedProperly<T>(parse: () => T): T | undefined {
  try {
    return parse();
  } catch (error) {
    expectOwnWords(error);
    return undefined;
  }
}

export function expectOwnWords(error: unknown): void {
  expect(error).toBeInstanceOf(Error);
  const { name, message, code, stack } = error as NodeJS.ErrnoException;
  expect(name, stack).not.toMatch(/^(?:TypeError|ReferenceError|SyntaxError|AssertionError)$/);
  expect(code ?? '', stack).not.toMatch(/^ERR_/);
  expect(message, stack).not.toMatch(FROM_WITHIN);
}
