import { PgError } from '../../runtime/errors.ts';
import { plainLiteral } from '../../runtime/sql-text.ts';

/** The result of multimaster.subscription_definition() (catalog/sql/streams/subscriptions.sql). */
export interface Definition {
  readonly name: string;
  readonly conninfo: string;
  readonly slot: string | null;
  readonly publications: readonly string[];
  /** The LSN set by ALTER SUBSCRIPTION … SKIP, or 0/0 for none. */
  readonly skip: string;
  readonly disablesOnError: boolean;
  readonly origin: string;
  readonly isOfSuperuser: boolean;
  /** The version number of this node's PostgreSQL. */
  readonly serverVersion: number;
  /** The subscription's permanent identifier, which survives a rename; null if it has never been started. */
  readonly key: string | null;
  readonly enabled: boolean;
  /**
   * The subscribed tables, by quoted name. Each value identifies the row of multimaster.subscription_progress that
   * tracks the table's initial copy (column `part`). It is null if copy_data was false.
   */
  readonly tables: Readonly<Partial<Record<string, string | null>>>;
}

export const definitionSql = (name: string): string =>
  `SELECT multimaster.subscription_definition(${plainLiteral(name)}) AS definition`;

/** Builds the error for an unreachable publisher, worded as in this node's version of PostgreSQL. */
export function cannotConnect({ name, serverVersion }: Definition, reason: string): PgError {
  const subject = serverVersion >= 180_000 ? `subscription "${name}" ` : '';
  return new PgError('08006', `${subject}could not connect to the publisher: ${reason}`);
}

/**
 * Throws unless a superuser owns the subscription. The proxy connects, reads files and writes rows for a subscription
 * with a superuser's privileges.
 */
export function requireSuperuser({ name, isOfSuperuser }: Definition): void {
  if (isOfSuperuser) return;
  throw new PgError('0A000', `subscription "${name}" cannot run because its owner is not a superuser`, {
    hint: 'Let a superuser create it, or use ALTER SUBSCRIPTION … OWNER TO.',
  });
}
