import { expect, it } from 'vitest';
import { searchAhead, TextSearch } from '../../../src/runtime/text-search.ts';

const MB = 2 ** 20;

let examined = 0;
const WORD = new TextSearch((bytes, start, end) => {
  examined += end - start;
  return bytes.subarray(start, end).includes('word');
});

it.each([5, MB - 2, MB, MB + 2 ** 16 - 2, 3 * MB - 4])(
  'finds a word at offset %i only in the parts that have it',
  (at) => {
    const memory = Buffer.alloc(3 * MB, ' ').fill('word', at, at + 4);
    const text = memory.subarray(5);
    expect([...searchAhead(text)]).toContain(true);
    expect([WORD.finds(text), WORD.finds(memory, at), WORD.finds(memory, 0, at + 4)]).toEqual([true, true, true]);
    expect([WORD.finds(memory, at + 1), WORD.finds(memory.subarray(1, at + 3))]).toEqual([false, false]);
  },
);

it('examines only the ends of a text that was searched ahead', () => {
  const text = Buffer.alloc(20 * MB, ' ');
  expect([...searchAhead(text)]).not.toContain(true);
  examined = 0;
  expect(WORD.finds(text.subarray(7, -7))).toBe(false);
  expect(examined).toBeLessThan(2 * MB);
});
