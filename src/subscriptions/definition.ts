import { PgError } from '../runtime/errors.ts';
import { plainLiteral } from '../runtime/sql-text.ts';

/** What multimaster.subscription_definition() answers (catalog/sql/subscriptions.ts). */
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
  /** Stays when it is renamed; null where it has never been started. */
  readonly key: string | null;
  readonly enabled: boolean;
  /** By their quoted names: the part of the progress under which each one's copy is noted; null without copy_data. */
  readonly tables: Readonly<Partial<Record<string, string | null>>>;
}

export const definitionSql = (name: string): string =>
  `SELECT multimaster.subscription_definition(${plainLiteral(name)}) AS definition`;

/** The proxy connects, reads files and writes rows for it with a superuser's rights. */
export function requireSuperuser({ name, isOfSuperuser }: Definition): void {
  if (isOfSuperuser) return;
  throw new PgError('0A000', `subscription "${name}" cannot run, as its owner is no superuser`, {
    hint: 'Let a superuser create it, or use ALTER SUBSCRIPTION … OWNER TO.',
  });
}
