import { readFile, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { ORIGIN_LIMITS, type ServerLimits } from '../../features/backup/server-limits.ts';
import type { ControlClient } from '../../postgres/control-client.ts';
import type { Print } from '../progress.ts';

const MARK = ' # until the end of the restore';

/**
 * Returns lines for postgresql.auto.conf that set max_connections and similar limits to the backup's values during
 * recovery. The node's own values may be higher, but cannot be queried yet, because its server may be down.
 * `keepHigherLimits` compares them after recovery.
 */
export const limitLines = (limits: ServerLimits): string[] =>
  Object.entries(limits).map(([name, value]) => `${name} = ${value}${MARK}\n`);

const CONFIGURED = `
SELECT s.name, coalesce(
  (SELECT f.setting FROM pg_catalog.pg_file_settings f WHERE pg_catalog.lower(f.name) = s.name
   ORDER BY f.seqno DESC LIMIT 1), s.boot_val) AS own
FROM pg_catalog.pg_settings s WHERE s.name = ANY ($1)`;

/**
 * Sets max_connections and similar limits to the node's value or the backup's, whichever is higher. Returns whether
 * PostgreSQL needs a restart.
 */
export async function keepHigherLimits(
  client: ControlClient,
  dataDirectory: string,
  limits: ServerLimits,
  print: Print,
): Promise<boolean> {
  const file = join(dataDirectory, 'postgresql.auto.conf');
  const lines = (await readFile(file, 'utf8')).split('\n');
  await writeFile(file, lines.filter((line) => !line.endsWith(MARK)).join('\n'), { flush: true });
  const { rows } = await client.ask<{ name: string; own: string }>(CONFIGURED, [Object.keys(limits)]);
  const { rowCount: origins } = await client.ask('SELECT FROM pg_catalog.pg_replication_origin_status');
  const low = rows.filter(({ name, own }) => Number(own) < limits[name]);
  // The limit of origins is only an estimate, which a server that is already sized for its node does not need.
  const isSized = low.every(({ name, own }) => ORIGIN_LIMITS.includes(name) && Number(own) >= origins!);
  for (const { name, own } of isSized ? [] : low) {
    await client.ask(`ALTER SYSTEM SET ${name} = ${limits[name]}`);
    print(`raised ${name} from ${own} to ${ORIGIN_LIMITS.includes(name) ? '' : "the backup's "}${limits[name]}`);
  }
  return rows.some(({ name, own }) => Number(own) > limits[name]);
}
