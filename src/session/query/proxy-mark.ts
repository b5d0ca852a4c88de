import { ON_BEHALF_MARK, PROXY_MARK } from '../../catalog/sql/constants.ts';

const MARKS = [PROXY_MARK, ON_BEHALF_MARK].map((mark) => Buffer.from(mark));
const SEMICOLON = 0x3b;

/**
 * Blanks out a mark of the proxy's own statements if a client's text begins with it. Such a prefix would let the client
 * call functions reserved for the proxy, or choose the result of current_query().
 *
 * The buffer is changed in place. The prefix is only an empty statement and a comment, so the text keeps its meaning
 * and its error positions.
 */
export function eraseProxyMark(bytes: Buffer, start: number, end: number): void {
  if (bytes[start] !== SEMICOLON) return;
  const mark = MARKS.find((one) => one.equals(bytes.subarray(start, Math.min(start + one.length, end))));
  if (mark !== undefined) bytes.fill(' ', start + 1, start + mark.length);
}
