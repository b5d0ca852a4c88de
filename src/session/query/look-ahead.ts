import { POSSIBLE_WRITE, takesSnapshot } from '../../sql/kinds.ts';
import type { StatementKind } from '../../sql/kinds.ts';
import { Backend, Frontend } from '../../wire/codes.ts';
import { readBind, readParse } from '../../wire/frontend-fields.ts';
import type { Context, Coroutine } from '../context.ts';
import { asParsed, classify, readsData, type Classified } from './classify.ts';
import { statementWords } from './effects.ts';
import type { WordHashes } from '../../sql/side-effects.ts';
import { message } from '../../wire/backend-messages.ts';

export interface NextRequest {
  /** Whether all of the request has arrived: a Query, or the messages up to a Sync or Flush. */
  whole: boolean;
  /** The number of bytes of the messages that have arrived completely. */
  size: number;
  extended: boolean;
  /** Whether the request reads data. */
  showsData: boolean;
  /** The statements that the request parses, binds or runs. */
  readonly statements: StatementKind[];
  /** The words of each of those statements, if the lexer knows them. Filled only on request. */
  readonly words: (WordHashes | undefined)[];
}

/** Scans the client's next request without consuming it. `parsed` is the parser thread's result for a Query. */
export function lookAhead(context: Context, parsed?: Classified, wantsWords = false): NextRequest {
  const found: NextRequest = { whole: false, size: 0, extended: true, showsData: false, statements: [], words: [] };
  const inBlock = context.link.status === 'T';
  const parses = new Map<string, { readonly kind: StatementKind; readonly words?: WordHashes | undefined }>();
  found.whole = context.stream.lookAhead((type, bytes, start, end) => {
    found.size += end - start;
    switch (type) {
      case Frontend.query: {
        const query = parsed ?? classify(context, bytes, start + 5, end - 1);
        found.extended = false;
        found.showsData ||= readsData(query);
        if (query.type === 'several') for (const { kind } of query.statements) found.statements.push(kind);
        else found.statements.push(query.type === 'later' ? POSSIBLE_WRITE : asParsed(query).kind);
        if (wantsWords && query.type !== 'several')
          found.words.push(statementWords(context, found.statements.at(-1), bytes, start + 5, end - 1));
        return true;
      }
      case Frontend.functionCall:
        found.showsData = true;
        found.words.push(undefined);
        return true;
      case Frontend.parse: {
        const fields = readParse(bytes, start, end);
        if (fields === undefined) return false;
        const query = classify(context, bytes, fields.textStart, fields.textEnd);
        const kind = query.type === 'later' ? POSSIBLE_WRITE : asParsed(query).kind;
        const words = wantsWords ? statementWords(context, kind, bytes, fields.textStart, fields.textEnd) : undefined;
        parses.set(fields.name, { kind, words });
        found.words.push(words);
        found.statements.push(kind);
        // Under REPEATABLE READ, even a Parse may take the transaction's snapshot.
        if (inBlock && takesSnapshot(kind)) found.showsData = true;
        return false;
      }
      case Frontend.bind: {
        const name = readBind(bytes, start, end)?.statement ?? '';
        const { kind, words } = parses.get(name) ?? context.backend.statements.find(name);
        found.words.push(words);
        found.showsData ||= takesSnapshot(kind);
        found.statements.push(kind);
        return false;
      }
      case Frontend.describe:
      case Frontend.execute:
      case Frontend.close:
        return false;
      default:
        return true;
    }
  });
  return found;
}

/** Whether the client's next request may do more than Parse, Describe and Close. `next` is its first message type. */
export function executesStatement(context: Context, next: number): boolean {
  if (!isExtended(next)) return next !== Frontend.terminate && next !== Frontend.sync;
  let prepares = false;
  context.stream.lookAhead((type) => {
    prepares = type === Frontend.sync;
    return !isPreparatory(type);
  });
  return !prepares;
}

export const isPreparatory = (type: number): boolean =>
  type === Frontend.parse || type === Frontend.describe || type === Frontend.close;

/** True if the client's messages have arrived up to the next Sync, and contain at most one Execute and no Flush. */
export function executesOnce({ stream }: Context): boolean {
  const found = { executes: 0, last: 0 };
  stream.lookAhead((type) => {
    found.last = type;
    if (type === Frontend.execute) found.executes++;
    return !isExtended(type) || type === Frontend.flush || found.executes > 1;
  });
  return found.last === Frontend.sync;
}

/**
 * If this many bytes follow an Execute and still contain no Sync, assume that another statement follows. The value must
 * be below `HIGH_WATER` in engine.ts, at which the session stops reading from the client.
 */
const MAX_BYTES_BEFORE_SYNC = 32 * 1024;

/** Waits for the client's next Execute, Sync or Flush. Returns true if it is an Execute. */
export function* continuesPipeline(context: Context): Coroutine<boolean> {
  const next = { type: 0 };
  const isDecisive = (type: number): boolean => {
    next.type = type;
    return type !== Frontend.bind && !isPreparatory(type);
  };
  while (!context.stream.lookAhead(isDecisive)) {
    if (context.stream.buffered > MAX_BYTES_BEFORE_SYNC) return true;
    yield;
  }
  return next.type === Frontend.execute;
}

/** Whether a message of this type begins a request to the server: a Query, a FunctionCall or a batch. */
export function isStatement(type: number): boolean {
  return type === Frontend.query || type === Frontend.functionCall || isExtended(type);
}

export function isExtended(type: number): boolean {
  switch (type) {
    case Frontend.parse:
    case Frontend.bind:
    case Frontend.describe:
    case Frontend.execute:
    case Frontend.close:
    case Frontend.flush:
      return true;
    default:
      return false;
  }
}

/** Returns the replies to the rest of a batch, if that has arrived and has only Close and Flush before its Sync. */
export function repliesBeforeSync({ stream }: Context): Buffer[] | undefined {
  const types: number[] = [];
  stream.lookAhead((type) => types.push(type) > 0 && type !== Frontend.close && type !== Frontend.flush);
  if (types.at(-1) !== Frontend.sync) return undefined;
  return types.filter((type) => type === Frontend.close).map(() => message(Backend.closeComplete, Buffer.alloc(0)));
}
