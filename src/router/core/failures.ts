import { isFatal, readErrorFields, readSqlState } from '../../wire/backend-messages.ts';
import { Backend } from '../../wire/codes.ts';
import { isWhole, type Piece } from '../../wire/message-splitter.ts';

/** Why the connection to a node must be closed. */
export type Interruption =
  /** `diverged` means that the transaction has failed to run again, and must not try a second time. */
  | { readonly type: 'lost' | 'diverged' }
  /**
   * A FATAL error. `ended` is final. `terminated` is PostgreSQL's 57P01, after either a shutdown or
   * pg_terminate_backend(). `closed` is the proxy's 57P01.
   */
  | { readonly type: 'ended' | 'terminated' | 'closed'; readonly error: Buffer };

/** The SQLSTATEs by which a node reports its own failure or shutdown. */
const NODE_FAILURE = /^(?:57P0[123]|0800[67])$/;

/**
 * Classifies a message that concerns the connection or the node, and returns undefined for any other. A `warning`
 * precedes a crash. With `unavailable`, the proxy has refused a request, but keeps the session.
 */
export function failureIn(piece: Piece): Interruption | 'warning' | 'unavailable' | undefined {
  const { type, bytes } = piece;
  if ((type !== Backend.notice && type !== Backend.error) || !isWhole(piece)) return undefined;
  if (type === Backend.notice) return /^57P0[12]$/.test(readSqlState(bytes)) ? 'warning' : undefined;
  const fields = readErrorFields(bytes);
  const sqlstate = fields['C'] ?? '';
  // An error with a source file comes from PostgreSQL, where any function can raise these codes.
  const isFromServer = 'F' in fields;
  if (!isFatal(fields)) return NODE_FAILURE.test(sqlstate) && !isFromServer ? 'unavailable' : undefined;
  if (!NODE_FAILURE.test(sqlstate)) return { type: 'ended', error: bytes };
  if (sqlstate === '57P01' && !isFromServer) return { type: 'closed', error: bytes };
  // Other routines report the exit of the postmaster with the same code.
  return sqlstate === '57P01' && fields['R'] === 'ProcessInterrupts'
    ? { type: 'terminated', error: bytes }
    : { type: 'lost' };
}
