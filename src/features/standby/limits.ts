import type { ControlClient } from '../../postgres/control-client.ts';

/** A standby's replay can pause or fail while one of these is lower than on its primary. */
export const NODE_LIMITS: readonly string[] = [
  'max_connections',
  'max_prepared_transactions',
  'max_locks_per_transaction',
  'max_wal_senders',
  'max_worker_processes',
  'max_replication_slots',
  'max_active_replication_origins',
];

export type Limits = Readonly<Record<string, number>>;

export async function readNodeLimits(client: ControlClient): Promise<Limits> {
  const sql = 'SELECT name, setting FROM pg_catalog.pg_settings WHERE name = ANY ($1)';
  const { rows } = await client.ask<{ name: string; setting: string }>(sql, [NODE_LIMITS]);
  return Object.fromEntries(rows.map(({ name, setting }) => [name, Number(setting)]));
}
