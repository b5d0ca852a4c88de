/** Maps an upper-case ASCII letter to lower case. */
const fold = (byte: number): number => byte | 0x20;

/** Only this many bytes at the start of a text are searched. The rest is assumed to be bulk data. */
const SEARCHED_BYTES = 64 * 1024;
const NAME = Uint8Array.from(Buffer.from('pg_prepared_xacts'), fold);
const LAST = NAME.length - 1;
/** The shift table of the Boyer-Moore-Horspool search: how far to advance, by the last byte of the current window. */
const SHIFTS = new Uint8Array(256).fill(NAME.length);
for (let i = 0; i < LAST; i++) SHIFTS[NAME[i]] = LAST - i;

/** Whether a text mentions pg_prepared_xacts. Runs for every statement, so it skips most bytes and never allocates. */
export function asksPrepared(bytes: Uint8Array, start: number, end: number): boolean {
  const until = Math.min(end, start + SEARCHED_BYTES);
  for (let at = start; at + LAST < until; at += SHIFTS[fold(bytes[at + LAST])]) {
    let i = LAST;
    while (i >= 0 && fold(bytes[at + i]) === NAME[i]) i--;
    if (i < 0) return true;
  }
  return false;
}
