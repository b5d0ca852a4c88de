import type { Rewrite } from './kinds.ts';

/** A word in each of the two queries of pg_dump that this file concerns. */
export const IDENTITY_COLUMNS: readonly string[] = ['relreplident', 'indisreplident'];

const TABLES = /^(SELECT c\.tableoid, c\.oid, c\.relname, .*? )c\.relreplident, /s;
const INDEXES = /^(SELECT t\.tableoid, t\.oid, i\.indrelid, .*? )i\.indisreplident, /s;

/**
 * Makes pg_dump's list of tables, or of indexes, show the replica identities that the owners have declared, instead of
 * those of catalog/sql/replay/replica-identity.sql. Other queries get the real ones, on which change streams depend.
 */
export function withDeclaredIdentities(query: string): Rewrite | undefined {
  const sql = query
    .replace(TABLES, '$1multimaster.declared_identity(c.oid, c.relreplident) AS relreplident, ')
    .replace(
      INDEXES,
      `$1i.indisreplident AND multimaster.declared_identity(i.indrelid, 'i') = 'i' AS indisreplident, `,
    );
  return sql === query ? undefined : { sql };
}
