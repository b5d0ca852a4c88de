import type { ClientBase } from 'pg';
import { FIRST_USER_OID } from './query.ts';

/**
 * The gid is looked up after the locks have been read; OFFSET 0 preserves that order. PostgreSQL stops listing a
 * prepared transaction before it releases any lock, so a result is complete even during COMMIT PREPARED.
 */
const LOCKED = `
WITH locks AS MATERIALIZED (SELECT relation, transactionid, virtualtransaction FROM pg_catalog.pg_locks WHERE granted)
SELECT pg_catalog.to_json(ARRAY(
  SELECT DISTINCT l.relation::int8 FROM locks l
  WHERE l.virtualtransaction = x.virtualtransaction AND l.relation >= ${FIRST_USER_OID})) AS oids
FROM locks x WHERE x.transactionid IS NOT NULL AND EXISTS (
  SELECT FROM pg_catalog.pg_prepared_xact() p WHERE p.transaction = x.transactionid AND p.gid = $1 OFFSET 0)`;

/**
 * Returns the OIDs of the relations that a prepared transaction has locked, or undefined if it is no longer prepared.
 * Must not be called while the transaction can still run statements.
 */
export async function lockedRelations(client: ClientBase, gid: string): Promise<number[] | undefined> {
  const { rows } = await client.query<{ oids: number[] }>({ name: 'locked relations', text: LOCKED, values: [gid] });
  return rows.length === 0 ? undefined : rows.flatMap(({ oids }) => oids);
}
