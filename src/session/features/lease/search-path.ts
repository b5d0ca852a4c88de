import type { PgError } from '../../../runtime/errors.ts';
import { isAscii } from '../../../sql/scopes/spellings.ts';
import type { Style } from '../../backend/injected.ts';
import { answered, CANCELLED, settled } from '../../context.ts';
import type { BaseContext, Coroutine } from '../../context.ts';
import { isInUsableBlock } from '../../wait.ts';

/** A longer search_path counts as unknown, because the value is part of the key of each cached scope plan. */
const LONGEST_PATH = 1024;

/**
 * Reads the backend's search path into the transaction's cache. Returns an error if the statement must fail. Uses SHOW,
 * because a query would take the transaction's snapshot before the wait for the lease.
 */
export function* readSearchPath(context: BaseContext, style: Style): Coroutine<PgError | undefined> {
  const { link, phase, activity } = context;
  const { searchPath } = context.transaction;
  searchPath.set({});
  yield* settled(context);
  if (!isInUsableBlock(context) || phase.isAborted()) return undefined;
  const { cancelRequests } = activity;
  const shown = ['SHOW search_path', 'SHOW role'].map((sql) => context.injectFixed(style, sql));
  yield* answered(...shown);
  if (phase.isAborted()) return undefined;
  const error = shown.find(({ failed }) => failed !== undefined)?.error;
  if (error !== undefined || activity.isCancelledSince(cancelRequests)) return error ?? CANCELLED;
  const [setting, setRole] = shown.map(({ rows }) => rows[0][0] ?? '');
  const role = setRole === 'none' ? link.user : setRole;
  if (setting.length <= LONGEST_PATH && (link.encoding === 'UTF8' || isAscii(setting + role)))
    searchPath.set({ setting, role });
  return undefined;
}
