import type { Instead } from '../../sql/kinds.ts';
import { charactersOf } from '../../sql/source.ts';
import { editError, readErrorFields } from '../../wire/backend-messages.ts';

/** The client's statement as it runs: what stands before its own text is ours. */
const RUN_AS = /^CREATE (?:[A-Z ]*pgmm_|TEMPORARY )|^\/\* pgmm \*\//;
/** Where a call stack leaves what is the client's, innermost first. */
const INSIDE = /^.*(?:"CREATE (?:[A-Z ]*pgmm_|TEMPORARY )|"\/\* pgmm \*\/|\bmultimaster\.)/m;

/**
 * An error of what ran in the place of the client's statement, as the statement itself would have had it: with its
 * position there, and without the calls that the client has not made. `offset`: the characters of the Query before the
 * statement.
 */
export function insteadError(message: Buffer, { own }: Instead, offset: number): Buffer {
  const { q: query = '', p: position } = readErrorFields(message);
  const isOwn = own !== undefined && RUN_AS.test(query);
  const at = isOwn ? Number(position) - charactersOf(query) + own.length : 0;
  const place = isOwn && at > 0 ? { P: String(offset + own.before + at) } : undefined;
  return editError(
    message,
    (code, value) => {
      if (code === 'P' && own === undefined) return null;
      if (code === 'W') return own === undefined ? null : clientsPart(value);
      return (code === 'q' || code === 'p') && (own === undefined || isOwn) ? null : undefined;
    },
    place,
  );
}

function clientsPart(stack: string): string | null {
  const inside = INSIDE.exec(stack)?.index ?? stack.length;
  return inside === 0 ? null : stack.slice(0, inside).trimEnd();
}

/**
 * A function has run what takes no transaction. The block that PostgreSQL blames is the session's, unknown to the
 * client.
 */
export function withoutOwnBlock(message: Buffer): Buffer {
  if (readErrorFields(message)['W'] === undefined) return message;
  return editError(message, (code, value) =>
    code === 'M'
      ? value.replace(/cannot run inside a transaction block$/, 'cannot be executed from a function')
      : undefined,
  );
}
