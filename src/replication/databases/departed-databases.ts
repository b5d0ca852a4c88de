// Remembers which databases of a server were replicated when its node left the cluster. If the server joins again, a
// logical copy can then tell those that the cluster has dropped or renamed meanwhile from the server's own.
import type { ControlClient } from '../../postgres/control-client.ts';

/**
 * A replication origin `<this prefix><database OID> <cluster's name>` marks a database. It retains no WAL and is in no
 * dump. Its name lacks the prefix of the proxy's other origins, because these show that a server is a node.
 */
const DEPARTED = 'pgmm was replicated: ';
const MARK = `'${DEPARTED}' || d.oid || ' ' || `;

export async function markDeparted(client: ControlClient, cluster: string, names: readonly string[]): Promise<void> {
  await client.ask(
    `SELECT pg_catalog.pg_replication_origin_create(${MARK} $1) FROM pg_catalog.pg_database d
     WHERE d.datname = ANY ($2)
       AND NOT EXISTS (SELECT FROM pg_catalog.pg_replication_origin o WHERE o.roname = ${MARK} $1)`,
    [cluster, names],
  );
}

/** Returns the present names of the databases that one of the clusters has replicated. */
export async function findDeparted(client: ControlClient, clusters: readonly string[]): Promise<string[]> {
  const { rows } = await client.ask<{ name: string }>(
    `SELECT d.datname AS name FROM pg_catalog.pg_database d, pg_catalog.unnest($1::pg_catalog.text[]) c
     WHERE EXISTS (SELECT FROM pg_catalog.pg_replication_origin o WHERE o.roname = ${MARK} c)`,
    [clusters],
  );
  return rows.map(({ name }) => name);
}

/** Removes the marks of one database, or else those of all databases. */
export async function forgetDeparted(client: ControlClient, oid?: string): Promise<void> {
  await client.ask(
    `SELECT pg_catalog.pg_replication_origin_drop(roname) FROM pg_catalog.pg_replication_origin
     WHERE pg_catalog.starts_with(roname, $1)`,
    [oid === undefined ? DEPARTED : `${DEPARTED}${oid} `],
  );
}
