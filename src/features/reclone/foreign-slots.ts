import type { Config } from '../../config/schema.ts';
import { connect } from '../../postgres/connect.ts';

const SLOTS = `SELECT slot_name AS name FROM pg_catalog.pg_replication_slots
  WHERE NOT temporary AND NOT pg_catalog.starts_with(slot_name, 'pgmm_') ORDER BY 1`;

/**
 * Returns the replication slots of external consumers and standbys on this node's server, which a reclone would lose.
 * Returns the error if the server cannot be queried, for example because its data is lost.
 */
export async function foreignSlots(config: Pick<Config, 'postgres'>): Promise<readonly string[] | Error> {
  try {
    const client = await connect(config, config.postgres.database, 'pgmm slots');
    const { rows } = await client.ask<{ name: string }>(SLOTS).finally(() => client.end());
    return rows.map(({ name }) => name);
  } catch (error) {
    return error as Error;
  }
}

export const describeSlots = (names: readonly string[]): string =>
  `replication slot${names.length === 1 ? '' : 's'} ${names.join(', ')}`;
