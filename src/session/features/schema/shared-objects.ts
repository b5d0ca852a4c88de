import { PROXY_MARK } from '../../../catalog/sql/constants.ts';
import { textOf } from '../../../runtime/sql-text.ts';
import { errorResponse } from '../../../wire/backend-messages.ts';
import { answered, refused } from '../../context.ts';
import type { BaseContext, Coroutine } from '../../context.ts';
import type { Style } from '../../backend/injected.ts';
import type { SharedObjects } from '../../../ports/schema.ts';
import { waitForResult } from '../../wait.ts';

const CANNOT_REPLICATE = refused(
  'roles, databases and other objects of the whole server cannot be changed inside a function, ' +
    'a DO block or another statement',
  'Send CREATE ROLE, GRANT, ALTER DATABASE and similar statements separately.',
);

/**
 * Replicates the changes that functions and DO blocks have made to roles and other server-wide objects. No event
 * trigger fires for such objects. The changes are sent as part of the transaction
 * (catalog/sql/roles/shared-objects.sql). Returns the error, if any.
 */
export function* sendSharedObjects(context: BaseContext, style: Style): Coroutine<Buffer | undefined> {
  const before = yield* findCommitted(context);
  if (before === undefined) {
    context.hooks.count('refused');
    return errorResponse(CANNOT_REPLICATE);
  }
  const sent = context.inject(
    style,
    `SELECT multimaster.tell_shared_objects(${textOf(before.objects)}, '${before.seal}'), multimaster.shared_rows()`,
  );
  yield* answered(sent);
  context.transaction.schema.sharedObjectsSent(sent.rows.at(0)?.at(1) ?? undefined);
  return sent.failed;
}

/** Records that the statement which has just ended replicates its own changes of roles. Returns the error. */
export function* recordSentRoles(context: BaseContext, style: Style): Coroutine<Buffer | undefined> {
  const recorded = context.injectFixed(style, `${PROXY_MARK}SELECT multimaster.end_role_statement()`);
  yield* answered(recorded);
  return recorded.failed;
}

/** Reads the committed state of roles and other server-wide objects, on another connection. Undefined on failure. */
function* findCommitted(context: BaseContext): Coroutine<SharedObjects | undefined> {
  const { ddl, database, hooks } = context;
  if (ddl.sharedObjects === undefined) return undefined;
  const found = ddl.sharedObjects(database).catch((error: unknown) => {
    hooks.log.warn({ err: error }, 'could not read the roles and databases of this server');
    return undefined;
  });
  return yield* waitForResult(context, 'shared objects', found);
}
