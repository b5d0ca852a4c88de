import { changesPrepared, needsTransaction } from '../../sql/kinds.ts';
import { Frontend } from '../../wire/codes.ts';
import { readBind, readExecute, readParse, readStatementName } from '../../wire/frontend-fields.ts';
import type { Context } from '../context.ts';
import { registerParse } from './parse-message.ts';
import { PassSegment } from '../backend/segments.ts';
import type { Prepared } from '../backend/statements.ts';
import { recordDefaultLevel } from './effects.ts';

/** Messages up to a Sync that can be forwarded in one piece. `segment` will track their replies. */
interface ForwardableBatch {
  readonly segment: PassSegment;
  readonly bytes: Buffer;
  readonly start: number;
  readonly end: number;
}

/**
 * Scans an extended-protocol batch outside a transaction block, before any of it is sent. Returns:
 * - the batch, if it has arrived up to its Sync and runs only reads and session-local statements;
 * - 'wait', if the Sync has yet to arrive and fewer than `limit` bytes are buffered;
 * - 'attend', if the class `Batch` must handle the messages. This includes any batch with a Flush, because the client
 *   may wait for replies before it sends the Sync.
 */
function batch(context: Context, limit: number): ForwardableBatch | 'wait' | 'attend' {
  const { stream, link } = context;
  const segment = new PassSegment(true);
  let from = -1;
  const found: { whole?: ForwardableBatch; needsBatch?: true } = {};
  stream.lookAhead((type, bytes, start, end) => {
    if (from < 0) from = start;
    if (type === Frontend.sync) {
      const keep = !link.clientReadOnly && end - from <= limit;
      segment.retained = keep ? bytes.subarray(from, end) : undefined;
      segment.closed = true;
      found.whole = { segment, bytes, start: from, end };
      return true;
    }
    if (!isForwardable(context, segment, type, bytes, start, end)) found.needsBatch = true;
    return found.needsBatch === true;
  });
  if (found.whole !== undefined) return found.whole;
  // Nothing was sent, so forget the Parse messages that this scan has registered. The next scan, or `Batch`, registers
  // them again.
  for (const prepared of segment.parses) context.backend.statements.withdraw(prepared);
  return found.needsBatch === undefined && stream.buffered < limit ? 'wait' : 'attend';
}

/** A batch with more statements is left to `Batch`, which lets other sessions run while it classifies them. */
const MAX_PARSES = 100;

function isForwardable(
  context: Context,
  segment: PassSegment,
  type: number,
  bytes: Buffer,
  start: number,
  end: number,
): boolean {
  const { statements } = context.backend;
  // The batch changes a setting such as multimaster.read_level. Later messages cannot simply be forwarded, because the
  // new value may require them to wait until this node has more current data.
  if (segment.setsReads && type !== Frontend.close) return false;
  switch (type) {
    case Frontend.parse: {
      if (segment.parses.length >= MAX_PARSES) return false;
      const registered = registerParse(context, bytes, start, end);
      if (registered === undefined) return false;
      segment.parses.push(registered.prepared);
      const { prepared, replacement } = registered;
      const literalsMayWrite = context.classifier.hasVolatileTypes || context.readsMayWrite;
      return replacement === undefined && !(literalsMayWrite && mayWrite(context, prepared));
    }
    case Frontend.bind: {
      const names = readBind(bytes, start, end);
      const prepared = statements.find(names?.statement ?? '');
      statements.bind(names?.portal ?? '', prepared, bytes, start, end);
      return !mayWrite(context, prepared);
    }
    case Frontend.execute: {
      const prepared = statements.portal(readExecute(bytes, start, end));
      segment.executes.push(prepared);
      segment.setsReads = prepared.setsReads;
      recordDefaultLevel(context, prepared.kind);
      return isPassable(context, prepared);
    }
    case Frontend.close:
      segment.closes.push(readStatementName(bytes, start, end));
      return true;
    case Frontend.describe:
      return true;
    default:
      return false;
  }
}

/** Parse and Bind can call functions too. READ ONLY does not stop all their writes, so the probe must follow. */
function mayWrite(context: Context, prepared: Prepared): boolean {
  const { kind } = prepared;
  if (kind.type === 'read') return context.readsMayWrite || !isStillRead(context, prepared);
  return kind.type !== 'local' && needsTransaction(kind);
}

/** Whether a prepared read is still a read. A function that it calls may have been replaced since it was prepared. */
function isStillRead({ classifier: { unsafeSince } }: Context, prepared: Prepared): boolean {
  if (unsafeSince.affects(prepared.edition ?? 0, prepared.words)) return false;
  prepared.edition = unsafeSince.edition;
  return true;
}

function isPassable(context: Context, prepared: Prepared): boolean {
  const { kind } = prepared;
  switch (kind.type) {
    case 'read':
      return !context.readsSerializably && !mayWrite(context, prepared);
    case 'local':
      return !changesPrepared(kind.forgets) && kind.mayWrite === undefined;
    default:
      return false;
  }
}

/**
 * Records the texts of a Query or batch that failed in read-only mode, so that they are classified as writes next time.
 */
function learn(context: Context, retained: Buffer): void {
  if (retained[0] === Frontend.query) {
    context.classifier.learnWriting(retained, 5, retained.length - 1);
    return;
  }
  for (let at = 0; at + 5 <= retained.length; at += 1 + retained.readUInt32BE(at + 1)) {
    if (retained[at] !== Frontend.parse) continue;
    const fields = readParse(retained, at, retained.length);
    if (fields !== undefined) context.classifier.learnWriting(retained, fields.textStart, fields.textEnd);
  }
}

export const survey = { batch, learn };
