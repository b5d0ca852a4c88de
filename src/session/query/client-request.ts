/**
 * Tells the server which of the proxy's messages belong to one request of the client, so that statement_timestamp() and
 * current_query() give the results of a single server (catalog/sql/base/client-request.sql).
 */
import { ON_BEHALF_MARK } from '../../catalog/sql/constants.ts';
import type { StatementKind } from '../../sql/kinds.ts';
import type { Style } from '../backend/injected.ts';
import type { InjectedSegment } from '../backend/segments.ts';
import type { BaseContext } from '../context.ts';

/**
 * Whether a transaction that begins with the first of these statements cannot be continued after their Query. A block
 * with a savepoint can: an error would skip its COMMIT.
 */
export function endsInQuery(statements: readonly { readonly kind: StatementKind }[], first: number): boolean {
  let isBlock = false;
  for (let at = first; at < statements.length; at++) {
    const { type } = statements[at].kind;
    if (type === 'commit' || type === 'rollback' || type === 'prepare-transaction') return true;
    if (type === 'savepoint') return false;
    isBlock ||= type === 'begin';
  }
  return !isBlock;
}

/** A longer text is not sent a second time. */
const MAX_TEXT_BYTES = 64 * 1024 * 1024;

const mayFireTriggers = ({ classifier, backend, transaction }: BaseContext): boolean =>
  classifier.defersTriggers !== false || backend.temporary.any || transaction.schema.any;

/** Returns a statement that may fire deferred triggers, with the text that current_query() must return in them. */
export function onBehalf(context: BaseContext, sql: string): string {
  const text = context.transaction.endedBy;
  // At a gate, the client's CALL is still the server's current query.
  if (text === undefined || context.gate !== undefined || !mayFireTriggers(context)) return sql;
  if (text === null) return `${ON_BEHALF_MARK}${sql}; -- `;
  if (text.bytes.length > MAX_TEXT_BYTES) return sql;
  return `${ON_BEHALF_MARK}${sql}; -- ${text.encoding} ${text.bytes.toString('base64')}`;
}

/** Sends a constant statement that may fire deferred triggers. */
export function injectOnBehalf(context: BaseContext, style: Style, sql: string): InjectedSegment {
  const marked = onBehalf(context, sql);
  return marked === sql ? context.injectFixed(style, sql) : context.inject(style, marked);
}
