/** Letters of both cases become the same byte. */
const fold = (byte: number): number => byte | 0x20;

/** Bytes of a text that are searched: what is longer is data. */
const SEARCHED = 64 * 1024;
const NAME = Uint8Array.from(Buffer.from('pg_prepared_xacts'), fold);
const LAST = NAME.length - 1;
/** How far the name can move on when this byte stands under its last one (Horspool's search). */
const SHIFTS = new Uint8Array(256).fill(NAME.length);
for (let i = 0; i < LAST; i++) SHIFTS[NAME[i]] = LAST - i;

/** Whether a text names pg_prepared_xacts. Every statement is asked, so this skips most bytes and allocates nothing. */
export function asksPrepared(bytes: Uint8Array, start: number, end: number): boolean {
  const until = Math.min(end, start + SEARCHED);
  for (let at = start; at + LAST < until; at += SHIFTS[fold(bytes[at + LAST])]) {
    let i = LAST;
    while (i >= 0 && fold(bytes[at + i]) === NAME[i]) i--;
    if (i < 0) return true;
  }
  return false;
}
