import { PROXY_MARK } from '../../catalog/sql/constants.ts';

const MARK = Buffer.from(PROXY_MARK);

/**
 * Blanks out PROXY_MARK if a client's text begins with it. That prefix identifies the proxy's own statements, and would
 * let the client call functions reserved for the proxy.
 *
 * The buffer is changed in place. The prefix is only an empty statement and a comment, so the text keeps its meaning
 * and its error positions.
 */
export function eraseProxyMark(bytes: Buffer, start: number, end: number): void {
  if (bytes[start] !== MARK[0] || end - start < MARK.length) return;
  if (MARK.compare(bytes, start, start + MARK.length) === 0) bytes.fill(' ', start + 1, start + MARK.length);
}
