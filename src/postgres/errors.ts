import pg from 'pg';
import { PgError } from '../runtime/errors.ts';

/** A connection could not be opened, or was lost, without an error message from the server. */
export class ConnectionError extends PgError {
  /** The operating system's name for the cause, such as ECONNREFUSED. */
  readonly code: string | undefined;

  constructor(sqlstate: string, cause: unknown) {
    super(sqlstate, cause instanceof Error ? cause.message : String(cause));
    this.code = (cause as NodeJS.ErrnoException | undefined)?.code;
  }
}

/**
 * Converts an error of node-postgres to a PgError. An error that did not come from the server gets `sqlstate`, which is
 * of class 08 because the caller cannot know whether its statement was executed. The severity is always ERROR, never
 * FATAL, because the error may be forwarded to a client.
 */
export function asPgError(error: unknown, sqlstate = '08006'): PgError {
  if (error instanceof PgError) return error;
  if (!(error instanceof pg.DatabaseError)) return new ConnectionError(sqlstate, error);
  const { code = 'XX000', message, detail, hint, position, schema, table, column, dataType, constraint } = error;
  const fields = Object.entries({ s: schema, t: table, c: column, d: dataType, n: constraint, W: error.where });
  return new PgError(code, message, {
    detail,
    hint,
    position: position === undefined ? undefined : Number(position),
    fields: Object.fromEntries(fields.filter((field): field is [string, string] => field[1] !== undefined)),
  });
}

/** Returns the SQLSTATE that the server sent, or else the operating system's error code, or else ''. */
export function errorCode(error: unknown): string {
  if (error instanceof PgError && !(error instanceof ConnectionError)) return error.sqlstate;
  return (error as NodeJS.ErrnoException).code ?? '';
}
