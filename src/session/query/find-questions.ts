import { Needle } from '../../runtime/needle.ts';
import { Frontend } from '../../wire/codes.ts';
import { readBind } from '../../wire/frontend-fields.ts';
import type { Context } from '../context.ts';
import { asksPrepared } from './prepared-view.ts';

const MARK = new Needle('multimaster');
const FUNCTION =
  /\bmultimaster"?\s*\.\s*"?(outcome|current_gid|in_doubt|token|nodes|transactions|lease|table_waits|conflicts|events|settings)\b/;
/** The views that need the overview of the cluster. */
const VIEW = /\bmultimaster"?\s*\.\s*"?(nodes|lease|table_waits|conflicts|events|settings)\b/;
const NAME = /pgmm:[a-z0-9_-]+:\d+:[0-9a-z]+:[0-9a-z]+:[0-9a-z]+/g;
/** Bytes of one message that are searched for names: nobody asks about a transaction in a megabyte of data. */
export const SEARCHED = 64 * 1024;

/** What the client's next Query or batch asks that only the proxy can answer; see features/questions.ts. */
export interface Questions {
  /** The gids in its texts and parameters; undefined if it names no function or view of schema multimaster. */
  readonly names: ReadonlySet<string> | undefined;
  readonly asksViews: boolean;
  /** True if it names pg_prepared_xacts. */
  readonly prepared: boolean;
  readonly extended: boolean;
  /** True if the messages have arrived up to the end of the batch. */
  readonly whole: boolean;
}

/** Scans the client's next messages up to the end of a batch. Returns undefined if they ask nothing. */
export function findQuestions({ stream, backend }: Context): Questions | undefined {
  let prepared = false;
  let names: Set<string> | undefined;
  let asksViews = false;
  let extended = true;
  let hasParse = false;
  const scan = (bytes: Buffer, start: number, end: number) => {
    names ??= new Set();
    const text = bytes.toString('latin1', start, Math.min(end, start + SEARCHED));
    for (const [name] of text.matchAll(NAME)) names.add(name);
    asksViews ||= VIEW.test(text);
  };
  const whole = stream.lookAhead((type, bytes, start, end) => {
    switch (type) {
      case Frontend.query:
        extended = false;
        prepared ||= asksPrepared(bytes, start, end);
        if (asks(bytes, start, end)) scan(bytes, start, end);
        return true;
      case Frontend.parse:
        hasParse = true;
        prepared ||= asksPrepared(bytes, start, end);
        if (asks(bytes, start, end)) scan(bytes, start, end);
        return false;
      case Frontend.bind:
        // Of a statement prepared just now, or long ago: then it is not known what it asks.
        if (names === undefined) {
          const name = readBind(bytes, start, end)?.statement ?? '';
          const statement = backend.statements.find(name);
          // The unnamed statement is mostly about to be replaced.
          if (name !== '' || !hasParse) prepared ||= statement.asksPrepared === true;
          if (!statement.asks) return false;
          asksViews = true;
        }
        scan(bytes, start, end);
        return false;
      case Frontend.describe:
      case Frontend.execute:
      case Frontend.close:
        return false;
      default:
        return true;
    }
  });
  const found: Questions = { names, whole, extended, asksViews, prepared };
  return found.names === undefined && !found.prepared ? undefined : found;
}

/** Whether a statement's text names a function or view that the proxy answers. */
export function asks(bytes: Buffer, start: number, end: number): boolean {
  const at = MARK.find(bytes, start, Math.min(end, start + SEARCHED));
  return at >= 0 && FUNCTION.test(bytes.toString('latin1', at, Math.min(end, start + SEARCHED)));
}
