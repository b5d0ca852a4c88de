import { Needle } from '../../runtime/needle.ts';
import { Frontend } from '../../wire/codes.ts';
import { readBind } from '../../wire/frontend-fields.ts';
import type { Context } from '../context.ts';
import { asksPrepared } from './prepared-view.ts';
import type { Questions } from './questions.ts';

const MARK = new Needle('multimaster');
const FUNCTION = new RegExp(
  String.raw`\bmultimaster"?\s*\.\s*"?` +
    '(outcome|current_gid|in_doubt|token|transactions|' +
    String.raw`nodes|followers|lease|table_waits|conflicts|events|settings)\b`,
);
/** Matches the monitoring views for which the proxy must collect the cluster's status. */
const VIEW = /\bmultimaster"?\s*\.\s*"?(nodes|followers|lease|table_waits|conflicts|events|settings)\b/;
const GID = /pgmm:[a-z0-9_-]+:\d+:[0-9a-z]+:[0-9a-z]+:[0-9a-z]+/g;
/** Only this many bytes at the start of a message are searched. The rest is assumed to be bulk data. */
export const SEARCHED_BYTES = 64 * 1024;

/** Scans the client's next Query or batch. Returns undefined if it needs no information from the proxy. */
export function findQuestions({ stream, backend }: Context): Questions | undefined {
  let prepared = false;
  let names: Set<string> | undefined;
  let asksViews = false;
  let extended = true;
  let hasParse = false;
  const scan = (bytes: Buffer, start: number, end: number) => {
    names ??= new Set();
    const text = bytes.toString('latin1', start, Math.min(end, start + SEARCHED_BYTES));
    for (const [name] of text.matchAll(GID)) names.add(name);
    asksViews ||= VIEW.test(text);
  };
  const whole = stream.lookAhead((type, bytes, start, end) => {
    switch (type) {
      case Frontend.query:
        extended = false;
        prepared ||= asksPrepared(bytes, start, end);
        if (asksProxy(bytes, start, end)) scan(bytes, start, end);
        return true;
      case Frontend.parse:
        hasParse = true;
        prepared ||= asksPrepared(bytes, start, end);
        if (asksProxy(bytes, start, end)) scan(bytes, start, end);
        return false;
      case Frontend.bind:
        // The statement may have been prepared in an earlier request, so its text is not available here. Its
        // `asksProxy` flag shows only that it uses some function or view of the proxy. If the flag is set, assume that
        // the statement reads the monitoring views.
        if (names === undefined) {
          const name = readBind(bytes, start, end)?.statement ?? '';
          const statement = backend.statements.find(name);
          // Ignore the old unnamed statement if this batch has a Parse, which usually replaces it.
          if (name !== '' || !hasParse) prepared ||= statement.asksPrepared === true;
          if (!statement.asksProxy) return false;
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

/** Whether a statement's text names a function or view whose result the proxy supplies. */
export function asksProxy(bytes: Buffer, start: number, end: number): boolean {
  const at = MARK.find(bytes, start, Math.min(end, start + SEARCHED_BYTES));
  return at >= 0 && FUNCTION.test(bytes.toString('latin1', at, Math.min(end, start + SEARCHED_BYTES)));
}
