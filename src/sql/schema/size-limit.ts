import type { StatementKind } from '../kinds.ts';
import { Words } from '../text/words.ts';

/**
 * The limits of one schema statement. The proxies of all nodes parse it between their heartbeats, and the time for that
 * grows with its tokens. A function's body is one token.
 */
const MAX_SCHEMA_TOKENS = 250_000;
const MAX_SCHEMA_BYTES = 16 * 1024 * 1024;

const refusal = (limit: string): StatementKind => ({
  type: 'unsupported',
  sqlstate: '54000',
  reason: `schema statement exceeds the limit of ${limit}`,
  hint: 'Divide it into several statements, and load rows with INSERT or COPY.',
});

/** Returns the refusal of a text that is too large for a schema statement. */
export function refuseIfTooLarge(text: Uint8Array, start: number, end: number): StatementKind | undefined {
  if (end - start > MAX_SCHEMA_BYTES) return refusal(`${MAX_SCHEMA_BYTES / 2 ** 20} MB`);
  if (end - start <= MAX_SCHEMA_TOKENS) return undefined;
  const words = new Words(text, start, end);
  for (let count = 0; words.next();) if (++count > MAX_SCHEMA_TOKENS) return refusal(`${MAX_SCHEMA_TOKENS} tokens`);
  return undefined;
}
