// The messages that the router inserts between those of a client, and whose replies the client does not get.
import { PgError } from '../../runtime/errors.ts';
import { editError, errorResponse } from '../../wire/backend-messages.ts';
import { Backend } from '../../wire/codes.ts';
import { readParse } from '../../wire/frontend-fields.ts';
import { FrontendWriter } from '../../wire/frontend.ts';
import { closeStatement, describeStatement, parseStatement } from '../../wire/statement-messages.ts';
import type { Repetition } from './plan.ts';
import { columnsOf } from './replies.ts';
import type { Statement } from './statements.ts';

/**
 * Yields messages, and receives their replies. After an error, which is then the last reply, it must yield no more
 * unless its messages ended with a Sync. It returns the ErrorResponse for the client, if there is one.
 */
export type Exchange = Generator<readonly Buffer[], Buffer | undefined, readonly Buffer[]>;

/** The name of the router's own statement and portal. */
export const OWN_NAME = '_pgmm_router';

const CLOSE_OWN = closeStatement(OWN_NAME);

const find = (replies: readonly Buffer[], type: number): Buffer | undefined => replies.find(([one]) => one === type);

/** SQL's EXECUTE is not noticed by the router, and so gets the error of this statement. */
const PLACEHOLDER = `SELECT pg_catalog.current_setting('the router prepares this statement at its next Bind')
  AS ${OWN_NAME}`;

/** Reserves the name of a statement that is prepared later, so that DEALLOCATE, Close and Parse treat it as usual. */
export const placeholderFor = (name: string): Buffer[] => [closeStatement(name), parseStatement(name, PLACEHOLDER)];

const RESULT_TYPE_CHANGED = editError(
  errorResponse(new PgError('0A000', 'cached plan must not change result type')),
  () => undefined,
  // Drivers recognize the error by this field, and then prepare the statement again.
  { R: 'RevalidateCachedQuery' },
);

/** Returns the client's Parse under any name. As in PostgreSQL, the types of the parameters stay what they were. */
function parseAs(name: string, { parse, parameters }: Statement): Buffer {
  const { textStart, textEnd } = readParse(parse, 0, parse.length)!;
  const types = parameters?.subarray(5) ?? parse.subarray(textEnd + 1);
  return parseStatement(name, parse.subarray(textStart, textEnd), types);
}

/**
 * Replaces a placeholder by its statement, and then calls `done`. If the statement is not valid under the present role
 * and search_path, the placeholder remains, and the client gets the error that PostgreSQL gives when it plans again.
 */
export function* prepareLate(statement: Statement, done: () => void): Exchange {
  const { name, columns } = statement;
  const present = yield [describeStatement(name)];
  if (find(present, Backend.rowDescription)?.includes(OWN_NAME) !== true) {
    if (find(present, Backend.parameterDescription) !== undefined && find(present, Backend.error) === undefined) done();
    return find(present, Backend.error);
  }
  const trial = yield [CLOSE_OWN, parseAs(OWN_NAME, statement), describeStatement(OWN_NAME), CLOSE_OWN];
  const found = find(trial, Backend.rowDescription) ?? find(trial, Backend.noData);
  if (found === undefined) return find(trial, Backend.error);
  if (columns !== undefined && columnsOf(columns) !== columnsOf(found)) {
    // The statement no longer exists, so this fails the transaction as the client expects after an error.
    yield [describeStatement(OWN_NAME)];
    return RESULT_TYPE_CHANGED;
  }
  const replaced = yield [closeStatement(name), parseAs(name, statement)];
  done();
  return find(replaced, Backend.error);
}

/** The unnamed portal is omitted, because it remains after its last row. The journal knows whether it had more. */
const KEEPS_SNAPSHOT = `SELECT WHERE pg_catalog.current_setting('transaction_isolation')
    OPERATOR(pg_catalog.<>) ALL ('{read committed,read uncommitted}')
  OR EXISTS (SELECT FROM pg_catalog.pg_cursor() WHERE name OPERATOR(pg_catalog.<>) ALL ('{"",${OWN_NAME}}'))`;

const holdsLock = (condition: string): string => `EXISTS (SELECT FROM pg_catalog.pg_lock_status()
  WHERE pid OPERATOR(pg_catalog.=) pg_catalog.pg_backend_pid() AND ${condition}
    AND mode OPERATOR(pg_catalog.<>) 'AccessShareLock')`;

/** Any code that writes or locks a row first locks its table in a stronger mode than a reader's. */
const HOLDS_LOCKS = holdsLock(`locktype OPERATOR(pg_catalog.<>) 'virtualxid'`);

/** The descriptor of a large object keeps a snapshot. No view lists it, but its first read takes RowExclusiveLock. */
const USES_LARGE_OBJECT = holdsLock(`relation OPERATOR(pg_catalog.=) 'pg_catalog.pg_largeobject'::pg_catalog.regclass`);

/**
 * Asks whether a repeated block must fail: if its later statements may read with an earlier snapshot, or if it has
 * locks that it was not allowed to lose. An error counts as yes.
 */
export function* checkBlock(repeats: Repetition, done: (mustFail: boolean) => void): Exchange {
  const writer = new FrontendWriter(256);
  const query = `${KEEPS_SNAPSHOT} OR ${repeats === 'writes' ? USES_LARGE_OBJECT : HOLDS_LOCKS}`;
  const replies = yield [
    ...[CLOSE_OWN, parseStatement(OWN_NAME, query), writer.bindPortal(OWN_NAME, OWN_NAME).take()],
    ...[writer.execute(OWN_NAME).take(), writer.closePortal(OWN_NAME).take(), CLOSE_OWN, writer.sync().take()],
  ];
  done((find(replies, Backend.dataRow) ?? find(replies, Backend.error)) !== undefined);
  return undefined;
}
