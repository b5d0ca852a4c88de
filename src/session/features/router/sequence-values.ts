// The session's side of catalog/sql/sequences/session-values.sql.
import { isUtf8 } from 'node:buffer';
import { literal } from '../../../runtime/sql-text.ts';
import { redirectCalls } from '../../../sql/cluster-functions.ts';
import { split } from '../../../sql/text/split.ts';
import { Frontend } from '../../../wire/codes.ts';
import { readParse } from '../../../wire/frontend-fields.ts';
import { asPiece, isWhole, type Piece } from '../../../wire/message-splitter.ts';
import { parseMessage, queryMessage } from '../../backend/injected.ts';
import { answeredOrLost, type BaseContext, type Coroutine } from '../../context.ts';

const FUNCTIONS = ['currval', 'lastval'];
const MAY_CALL = /currval|lastval/i;
/** In any other statement, the call could be stored in the schema. */
const QUERY = /^(?:select|insert|update|delete|merge|with|values|begin|commit)\b/i;

const READ = `SELECT pg_catalog.encode(pg_catalog.convert_to(multimaster.sequence_values(), 'UTF8'), 'hex')`;

/** Returns the values in hexadecimal, if the session has any. No transaction may be open. */
export function* readSequenceValues(context: BaseContext): Coroutine<string | undefined> {
  context.injectFixed('extended', 'BEGIN ISOLATION LEVEL READ COMMITTED');
  const result = context.injectFixed('extended', READ);
  yield* answeredOrLost(context, context.injectFixed('extended', 'ROLLBACK'));
  if (result.error !== undefined)
    context.hooks.log.warn({ err: result.error }, 'could not read the sequence values of a session that moves');
  return result.rows.at(0)?.[0] ?? undefined;
}

export function* keepSequenceValues(context: BaseContext, hex: string): Coroutine {
  const text = `pg_catalog.convert_from(pg_catalog.decode(${literal(hex)}, 'hex'), 'UTF8')`;
  const result = context.inject(
    'extended',
    `SELECT pg_catalog.set_config('multimaster.sequence_values', ${text}, false)`,
  );
  yield* answeredOrLost(context, result);
  if (result.error !== undefined)
    context.hooks.log.warn({ err: result.error }, 'could not keep the sequence values of a session that has moved');
}

function redirected(text: Buffer): Buffer | undefined {
  if (!MAY_CALL.test(text.toString('latin1')) || !isUtf8(text)) return undefined;
  for (const { start, end } of split(text, 0, text.length))
    if (!QUERY.test(text.toString('latin1', start, Math.min(end, start + 8)))) return undefined;
  const sql = redirectCalls(text.toString(), FUNCTIONS);
  return sql === undefined ? undefined : Buffer.from(sql);
}

/** Returns a client's message in which currval() and lastval() also know the values from the previous node. */
export function withSequenceValues(piece: Piece): Piece {
  const { type, bytes } = piece;
  if (!isWhole(piece)) return piece;
  if (type === Frontend.query && bytes.indexOf(0, 5) === bytes.length - 1) {
    const sql = redirected(bytes.subarray(5, -1));
    return sql === undefined ? piece : asPiece(queryMessage(sql));
  }
  const fields = type === Frontend.parse ? readParse(bytes, 0, bytes.length) : undefined;
  const sql = fields && redirected(bytes.subarray(fields.textStart, fields.textEnd));
  if (fields === undefined || sql === undefined) return piece;
  return asPiece(parseMessage(bytes.subarray(5, fields.nameEnd), sql, bytes.subarray(fields.textEnd + 1)));
}
