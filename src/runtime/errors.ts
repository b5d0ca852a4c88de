/**
 * An error in PostgreSQL's format, either received from a server or to be sent to a client in an ErrorResponse. The
 * fields follow "Error and Notice Message Fields" in PostgreSQL's manual.
 */
export class PgError extends Error {
  readonly severity: string;
  readonly sqlstate: string;
  readonly detail: string | undefined;
  readonly hint: string | undefined;
  /** One-based character offset into the query string, as the server counted it. */
  readonly position: number | undefined;
  /** Every other field, by its one-letter code (s, t, c, d, n, F, L, R, W, p, q). */
  readonly fields: Readonly<Record<string, string>>;

  constructor(
    sqlstate: string,
    message: string,
    more: {
      severity?: string;
      detail?: string | undefined;
      hint?: string | undefined;
      position?: number | undefined;
      fields?: Record<string, string>;
    } = {},
  ) {
    super(message);
    this.name = 'PgError';
    this.sqlstate = sqlstate;
    this.severity = more.severity ?? 'ERROR';
    this.detail = more.detail;
    this.hint = more.hint;
    this.position = more.position;
    this.fields = more.fields ?? {};
  }
}

/** Whether an error indicates a bug, and so needs its stack trace. Other errors are explained by their messages. */
export const isBug = (error: unknown): boolean =>
  !(error instanceof Error) || error instanceof TypeError || error instanceof RangeError;

/** Whether a file system error means that the disk is full or a quota is exceeded. */
export function isDiskFull(error: unknown): boolean {
  const { code } = error as NodeJS.ErrnoException;
  return code === 'ENOSPC' || code === 'EDQUOT';
}
