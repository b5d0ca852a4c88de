import { PROXY_MARK } from '../../catalog/sql/constants.ts';

const MARK = Buffer.from(PROXY_MARK);

/**
 * Erases the proxy's mark from the start of a client's text, so that a client cannot call functions reserved for the
 * proxy. The buffer is changed in place. The mark is an empty statement and a comment, so the text keeps its meaning
 * and its positions.
 */
export function eraseProxyMark(bytes: Buffer, start: number, end: number): void {
  if (bytes[start] !== MARK[0] || end - start < MARK.length) return;
  if (MARK.compare(bytes, start, start + MARK.length) === 0) bytes.fill(' ', start + 1, start + MARK.length);
}
