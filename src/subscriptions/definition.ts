import { PgError } from '../runtime/errors.ts';
import { plainLiteral } from '../runtime/sql-text.ts';

/** What multimaster.subscription_definition() answers (catalog/sql/streams/subscriptions.sql). */
export interface Definition {
  readonly name: string;
  readonly conninfo: string;
  readonly slot: string | null;
  readonly publications: readonly string[];
  /** Of ALTER SUBSCRIPTION … SKIP; 0/0 for none. */
  readonly skip: string;
  readonly disablesOnError: boolean;
  readonly origin: string;
  readonly isOfSuperuser: boolean;
  /** Of this node's PostgreSQL. */
  readonly serverVersion: number;
  /** Stays when it is renamed; null where it has never been started. */
  readonly key: string | null;
  readonly enabled: boolean;
  /** By their quoted names: the part of the progress under which each one's copy is noted; null without copy_data. */
  readonly tables: Readonly<Partial<Record<string, string | null>>>;
}

export const definitionSql = (name: string): string =>
  `SELECT multimaster.subscription_definition(${plainLiteral(name)}) AS definition`;

/** In the words of this node's PostgreSQL. */
export function cannotConnect({ name, serverVersion }: Definition, reason: string): PgError {
  const subject = serverVersion >= 180_000 ? `subscription "${name}" ` : '';
  return new PgError('08006', `${subject}could not connect to the publisher: ${reason}`);
}

/** The proxy connects, reads files and writes rows for it with a superuser's rights. */
export function requireSuperuser({ name, isOfSuperuser }: Definition): void {
  if (isOfSuperuser) return;
  throw new PgError('0A000', `subscription "${name}" cannot run because its owner is not a superuser`, {
    hint: 'Let a superuser create it, or use ALTER SUBSCRIPTION … OWNER TO.',
  });
}
