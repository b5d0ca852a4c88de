import { PROXY_MARK } from '../../catalog/sql/constants.ts';

const MARK = Buffer.from(PROXY_MARK);

/**
 * Overwrites the proxy's mark at the beginning of a client's text, in the buffer that is sent to the server. The mark
 * is an empty statement and a comment, so the meaning of the text and the positions in it do not change.
 */
export function eraseProxyMark(bytes: Buffer, start: number, end: number): void {
  if (bytes[start] !== MARK[0] || end - start < MARK.length) return;
  if (MARK.compare(bytes, start, start + MARK.length) === 0) bytes.fill(' ', start + 1, start + MARK.length);
}
