// Recognizes the statements that read state of which each server has its own: sequence positions and transaction IDs.
import { PgError } from '../../runtime/errors.ts';
import type { Statement } from '../../sql/classify.ts';
import { GrammarFailure } from '../../sql/text/grammar.ts';
import { mayCall } from '../../sql/kinds.ts';
import { withClusterPositions } from '../../sql/sequences/last-value.ts';
import { charsetOf, readable } from '../../sql/text/reading.ts';
import { MAX_REPEATED_WORDS, repeatedWords } from '../../sql/repeated-words.ts';
import { findXidUse, ignoresEpoch, tokensOf, XID_RISK } from '../../sql/stored-xids.ts';
import { Words } from '../../sql/text/words.ts';
import type { ClassifyState } from './classify-state.ts';

/** The longest statement to rewrite, in bytes. All sessions of the process wait meanwhile. */
const MAX_REWRITTEN = 64 * 1024;
/** Of a longer statement, these bytes are searched for names, and these for the words in `TELLTALE`. */
const [HEAD, MAX_SEARCHED] = [4096, 1024 * 1024];
const XID_HINT = 'See docs/how-to/outbox.md. The setting session.stored_transaction_ids controls this check.';
const TELLTALE = /last_value|_snapshot/i;
const READS_POSITION = /^SELECT last_value, is_called FROM (?:[\w.]|"[^"]*")+$/i;

/** Returns the part of a statement's text that the functions in this file examine. */
function examinedPart(text: Buffer, { start, end }: Statement): Buffer {
  const part = text.subarray(start, Math.min(end, start + MAX_SEARCHED));
  return part.length <= MAX_REWRITTEN || TELLTALE.test(part.toString('latin1')) ? part : part.subarray(0, HEAD);
}

/** Returns the statements that name a sequence, a snapshot function, or another object that this file concerns. */
export const watchedIn = ({ classifier }: ClassifyState, statements: readonly Statement[], text: Buffer): Statement[] =>
  statements.filter(
    (one) =>
      (mayCall(one.kind) || one.kind.type === 'locking' || one.kind.type === 'lock') &&
      classifier.namesWatched(examinedPart(text, one)),
  );

/**
 * Rewrites a SELECT that reads the position of a sequence with blocks, as beside a proxy before SINCE_0_11. `followsDdl`
 * means that its names may have a new meaning.
 */
export function withPositions(
  state: ClassifyState,
  statement: Statement,
  text: Buffer,
  followsDdl: boolean,
): Statement {
  const { classifier, link, backend } = state;
  const { kind, start, end, query } = statement;
  const [charset, original] = [charsetOf(link), text.subarray(start, end)];
  if (kind.type !== 'write' || !query || original.length > MAX_REWRITTEN) return statement;
  if (repeatedWords(original) > MAX_REPEATED_WORDS) return statement;
  const names = (followsDdl && !/last_value/i.test(original.toString('latin1')) ? '' : classifier.sequenceNames) ?? '';
  // If the name cannot be looked up, the columns decide. A dump must never record one node's position.
  const isEvident = (classifier.isIncomplete || charset !== 'utf8') && READS_POSITION.test(original.toString('latin1'));
  const isSequence = (schema: string, name: string): boolean =>
    isEvident ||
    (names.includes(`\0${schema}.${name}\0`) && (schema !== '' || backend.temporary?.names.has(name) !== true));
  try {
    const source = kind.instead ? Buffer.from(kind.instead.sql, charset) : Buffer.from(readable(original, link));
    const sql = withClusterPositions(source, charset, isSequence);
    return sql === undefined ? statement : { ...statement, kind: { ...kind, instead: { sql } } };
  } catch (error) {
    // The query is nested too deeply for this thread.
    if (error instanceof GrammarFailure || error instanceof RangeError) return statement;
    throw error;
  }
}

/** Returns the tokens of a statement without comments. Constants are omitted, except for the body of DO. */
function tokensIn(sql: Buffer): string[] {
  const parts: string[] = [];
  for (const words = new Words(sql, 0, sql.length); words.next();) {
    const isConstant = (words.kind === 'string' || words.kind === 'dollar') && parts.at(0)?.toLowerCase() !== 'do';
    parts.push(isConstant ? '?' : sql.toString('utf8', words.start, words.end));
  }
  return tokensOf(parts.join(' '));
}

/** Returns the error or warning for a statement that stores a snapshot, or compares stored IDs. */
export function xidProblem(state: ClassifyState, statements: readonly Statement[], text: Buffer): PgError | undefined {
  const { classifier, storedXids: policy = 'allow' } = state;
  if (policy === 'allow') return undefined;
  const texts = statements.map((one) => tokensIn(examinedPart(text, one)));
  if (policy === 'refuse' && texts.some(ignoresEpoch))
    return new PgError('0A000', 'cannot compare a 32-bit transaction ID with a 64-bit one', {
      detail: 'The 64-bit IDs of each node have an epoch of their own, which makes them unique in the cluster.',
      hint: 'Compare values of type xid, as in xmin = pg_current_xact_id()::xid, or use age().',
    });
  const object = texts.map((tokens) => findXidUse(tokens, classifier.storedXids)).find((found) => found !== undefined);
  if (object === undefined) return undefined;
  const message = `the transaction IDs or snapshots of ${object} are valid on only one node`;
  return new PgError(policy === 'refuse' ? '0A000' : '01000', message, {
    severity: policy === 'refuse' ? 'ERROR' : 'WARNING',
    detail: XID_RISK,
    hint: XID_HINT,
  });
}
