import * as fc from 'fast-check';
import { expect, it } from 'vitest';
import { CopyText } from '../../../../../src/replication/apply/rows/copy-text.ts';
import { TupleOffsets } from '../../../../../src/replication/pgoutput/tuple-offsets.ts';
import { viewOf } from '../../../../../src/runtime/bytes.ts';
import { insert } from '../../messages.ts';

const LETTERS: Readonly<Record<string, string>> = { t: '\t', n: '\n', r: '\r', '\\': '\\' };

/** COPY's text format as the server reads it ("File Formats"), byte by byte. */
function parse(text: string): (string | null)[][] {
  expect(text.endsWith('\n')).toBe(true);
  return text
    .slice(0, -1)
    .split('\n')
    .map((line) => {
      expect(line).not.toBe('\\.');
      return line.split('\t').map((value) => {
        if (value === '\\N') return null;
        return value.replaceAll(/\\(.?)/g, (_, letter: string) => LETTERS[letter] ?? `unknown escape ${letter}`);
      });
    });
}

/** The special characters of COPY's text format, the letters of its escapes, and some ordinary characters. */
const CHARACTERS = ['\\', '\t', '\n', '\r', 'N', '.', 'n', 't', 'r', '"', 'a', '\u00e9', '\u0001'];

const ROWS = fc.integer({ min: 1, max: 5 }).chain((columns) =>
  fc.array(
    fc.array(fc.option(fc.string({ unit: fc.constantFrom(...CHARACTERS) })), {
      minLength: columns,
      maxLength: columns,
    }),
    { minLength: 1, maxLength: 30 },
  ),
);

/** Adds a row to the COPY data. `behind` gives the bytes that follow the row's record in the buffer. */
function add(copy: CopyText, row: readonly (string | null)[], behind = ''): void {
  const [bytes, places] = [Buffer.concat([insert(1, row), Buffer.from(behind)]), new TupleOffsets()];
  places.read(bytes, 6);
  copy.rowAt(bytes, viewOf(bytes), places, [...row.keys()]);
}

it('escapes only the special characters of the COPY format', () => {
  const copy = new CopyText();
  add(copy, ['a\tb\nc\rd\\e', null, '', '\\N', 'é\b\v']);
  add(copy, ['\\.']);
  expect(copy.take().toString()).toBe('a\\tb\\nc\\rd\\\\e\t\\N\t\t\\\\N\té\b\v\n\\\\.\n');
});

it('preserves every row, whatever bytes follow its record', async () => {
  await fc.assert(
    fc.property(ROWS, fc.string({ unit: fc.constantFrom(...CHARACTERS), maxLength: 5 }), (rows, behind) => {
      const copy = new CopyText();
      for (const row of rows) add(copy, row, behind);
      expect(parse(copy.take().toString())).toEqual(rows);
      expect(copy.length).toBe(0);
    }),
    { numRuns: 500 },
  );
});

it('grows its buffer as needed', async () => {
  await fc.assert(
    fc.property(fc.array(fc.integer({ min: 0, max: 200_000 }), { maxLength: 8 }), (lengths) => {
      const copy = new CopyText();
      for (const length of lengths) add(copy, [(length % 2 === 0 ? 'x' : '\\').repeat(length)]);
      const sizes = lengths.map((length) => (length % 2 === 0 ? length : 2 * length) + 1);
      expect(copy.length).toBe(sizes.reduce((sum, size) => sum + size, 0));
      expect(copy.take()).toHaveLength(sizes.reduce((sum, size) => sum + size, 0));
    }),
    { numRuns: 30 },
  );
});
