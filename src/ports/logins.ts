import type { PgError } from '../runtime/errors.ts';

/** The values of CONNECTION LIMIT that apply to a client. At least one is defined. */
export interface ConnectionLimits {
  readonly role: number | undefined;
  readonly database: number | undefined;
}

/** A client that has authenticated, with the names of its role and database. */
export interface LoggedIn {
  readonly user: string;
  readonly database: string;
  readonly pid: number;
}

/** What happens to the command of a pg_cron job. A skipped command gets the tag as its result. */
export type CronVerdict =
  | { readonly type: 'run' }
  | { readonly type: 'skip'; readonly tag: string }
  | { readonly type: 'fail'; readonly error: PgError };

/** The decisions about a new session that concern all nodes (docs/internals/logins.md). */
export interface Logins {
  /** Keeps the proxy's own connections from using up a database's limit. Returns a ticket for `endLogin`. */
  beginLogin(database: string): Promise<number>;
  endLogin(ticket: number): Promise<void>;
  /** Returns the error for a client that exceeds a limit. `isMoving` is true if it replaces a routed session. */
  checkLimits(client: LoggedIn, limits: ConnectionLimits, isMoving: boolean): Promise<PgError | undefined>;
  /** `digest` is the SHA-256 of the command, in hexadecimal. */
  claimCronRun(client: LoggedIn, digest: string): Promise<CronVerdict>;
}
