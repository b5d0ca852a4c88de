import type { ControlClient } from '../postgres/control-client.ts';
import type { SharedObjects } from '../ports/schema.ts';

const FIND = `SELECT o AS objects, multimaster.seal_of(o) AS seal
FROM (SELECT multimaster.shared_objects()::pg_catalog.text) found (o)`;

/**
 * Reads the current state of roles and other shared objects. Each call opens a new connection, because few transactions
 * need this query.
 */
export async function findSharedObjects(connect: () => Promise<ControlClient>): Promise<SharedObjects> {
  const client = await connect();
  try {
    return (await client.ask<{ objects: string; seal: string }>(FIND)).rows[0];
  } finally {
    await client.end();
  }
}
