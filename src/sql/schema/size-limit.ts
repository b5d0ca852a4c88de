import { PgError } from '../../runtime/errors.ts';
import { repeatedWords } from '../repeated-words.ts';
import { isDeeperThan } from '../text/nesting.ts';
import { Words } from '../text/words.ts';

/**
 * The limits of one schema statement. The proxies of all nodes parse it between their heartbeats, and the time for that
 * grows with its tokens. A function's body is one token.
 */
const MAX_SCHEMA_TOKENS = 250_000;
export const MAX_SCHEMA_BYTES = 16 * 1024 * 1024;
/**
 * On the main thread, the parser's stack suffices for 5,500 to 9,600 levels, depending on how V8 has compiled it by
 * then. A lower limit ensures that every node can parse what the origin has accepted.
 */
const MAX_NESTING = 5000;

const tooLarge = (limit: string): PgError =>
  new PgError('54000', `schema statement exceeds the limit of ${limit}`, {
    hint: 'Divide it into several statements, and load rows with INSERT or COPY.',
  });

const TOO_DEEP = new PgError('54001', `statement exceeds the limit of ${MAX_NESTING} levels of nesting`, {
  hint: 'Divide it into several, such as views that use one another. Write a long UNION of constants as VALUES.',
});

/** Returns the error for a text that is nested too deeply. */
export const refuseIfTooDeep = (text: Uint8Array): PgError | undefined =>
  text.length > MAX_NESTING && isDeeperThan(MAX_NESTING, Buffer.from(text.buffer, text.byteOffset, text.length))
    ? TOO_DEEP
    : undefined;

/** Returns the error for a text that exceeds a limit of schema statements. Does not parse the text. */
export function refuseIfTooLarge(text: Uint8Array): PgError | undefined {
  if (text.length > MAX_SCHEMA_BYTES) return tooLarge(`${MAX_SCHEMA_BYTES / 2 ** 20} MB`);
  let tokens = 0;
  for (const words = new Words(text, 0, text.length); tokens <= MAX_SCHEMA_TOKENS && words.next();) tokens++;
  if (tokens > MAX_SCHEMA_TOKENS || tokens + repeatedWords(text) > MAX_SCHEMA_TOKENS)
    return tooLarge(`${MAX_SCHEMA_TOKENS} tokens`);
  return refuseIfTooDeep(text);
}
