import type { Rewrite } from '../../sql/kinds.ts';
import { charactersOf } from '../../sql/text/source.ts';
import { editError, readErrorFields } from '../../wire/backend-messages.ts';

/** Matches an error's internal query (field q) if the proxy built that query by prefixing the client's text. */
const PROXY_PREFIX = /^CREATE (?:[A-Z ]*pgmm_|TEMPORARY )|^\/\* pgmm \*\//;
/**
 * Finds the first of the proxy's own stack frames in an error's CONTEXT. Earlier lines are frames of the client's code.
 */
const PROXY_FRAME = /^.*(?:"CREATE (?:[A-Z ]*pgmm_|TEMPORARY )|"\/\* pgmm \*\/|\bmultimaster\.)/m;

/**
 * Translates the error of a rewritten statement into the error that the client's original would have raised. The
 * position then refers to the client's text, and CONTEXT omits the proxy's calls. `offset` is the number of characters
 * that precede the statement in its Query.
 */
export function translateRewriteError(message: Buffer, { own }: Rewrite, offset: number): Buffer {
  const { q: query = '', p: position } = readErrorFields(message);
  const isInClientText = own !== undefined && PROXY_PREFIX.test(query);
  const at = isInClientText ? Number(position) - charactersOf(query) + own.length : 0;
  const place = isInClientText && at > 0 ? { P: String(offset + own.before + at) } : undefined;
  return editError(
    message,
    (code, value) => {
      if (code === 'P' && own === undefined) return null;
      if (code === 'W') return own === undefined ? null : clientsPart(value);
      return (code === 'q' || code === 'p') && (own === undefined || isInClientText) ? null : undefined;
    },
    place,
  );
}

function clientsPart(stack: string): string | null {
  const inside = PROXY_FRAME.exec(stack)?.index ?? stack.length;
  return inside === 0 ? null : stack.slice(0, inside).trimEnd();
}

/**
 * Changes "cannot run inside a transaction block" to "cannot be executed from a function" if the error came from a
 * function. The proxy opened the block, not the client, so the client gets the error that it would get without a block.
 */
export function withoutOwnBlock(message: Buffer): Buffer {
  if (readErrorFields(message)['W'] === undefined) return message;
  return editError(message, (code, value) =>
    code === 'M'
      ? value.replace(/cannot run inside a transaction block$/, 'cannot be executed from a function')
      : undefined,
  );
}
