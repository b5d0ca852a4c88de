import type pg from 'pg';
import type { Config } from '../../config/schema.ts';
import { loopbackHost } from '../../features/cron/redirection.ts';
import { warning } from './result.ts';
import type { CheckResult } from './result.ts';

const MANUAL = 'See docs/reference/extensions.md.';

/** The libraries whose background workers write to tables directly, each with the advice for the operator. */
const WORKERS: Readonly<Partial<Record<string, string>>> = {
  pg_partman_bgw: `Remove it from shared_preload_libraries, and schedule run_maintenance_proc() instead. ${MANUAL}`,
  ...Object.fromEntries(
    ['timescaledb', 'pg_squeeze', 'pg_net', 'pglogical', 'citus', 'pg_task', 'powa'].map((name) => [
      name,
      'Remove it from shared_preload_libraries, or keep its data in a database outside the cluster.',
    ]),
  ),
};

/** Returns what must change for pg_cron's jobs to run through the proxy, if anything. */
async function cronFix(client: pg.Client, config: Config): Promise<string | undefined> {
  const { rowCount } = await client.query(
    `SELECT WHERE pg_catalog.current_setting('cron.use_background_workers', true) = 'on'`,
  );
  if (rowCount === 1) return `Turn cron.use_background_workers off, then restart PostgreSQL. ${MANUAL}`;
  if (loopbackHost(config) === undefined)
    return `Run the proxy on the machine of its server, and let listen.host include the loopback address. ${MANUAL}`;
  return config.guard === 'on' ? undefined : `Otherwise its history of runs counts as such a write. ${MANUAL}`;
}

/** Warns of preloaded libraries whose background workers write, because those writes bypass the proxy. */
export async function checkWorkers(client: pg.Client, config: Config): Promise<CheckResult[]> {
  const { guard } = config;
  const { rows } = await client.query<{ setting: string }>(
    `SELECT setting FROM pg_catalog.pg_settings WHERE name = 'shared_preload_libraries'`,
  );
  const libraries = (rows.at(0)?.setting ?? '').split(',').map((one) => /(\w+)(?:\.so)?["\s]*$/.exec(one)?.[1] ?? '');
  const fixes: typeof WORKERS = {
    ...WORKERS,
    pg_cron: libraries.includes('pg_cron') ? await cronFix(client, config) : undefined,
  };
  return libraries.flatMap((name) => {
    const fix = Object.hasOwn(fixes, name) ? fixes[name] : undefined;
    if (fix === undefined) return [];
    const effect = guard === 'on' ? 'are refused' : 'would reach only this node';
    const first = guard === 'on' ? '' : 'Set "guard: on" on every node.\n';
    return [warning(`extension ${name}`, `its writes bypass the proxy, and ${effect}`, first + fix)];
  });
}

/** Warns of extensions in this database that do not work in a cluster. */
export async function checkExtensions(client: pg.Client, database: string): Promise<CheckResult[]> {
  const { rowCount } = await client.query(`SELECT FROM pg_catalog.pg_extension WHERE extname = 'pg_repack'`);
  if (rowCount === 0) return [];
  const fix = `Use VACUUM FULL, CLUSTER or REINDEX CONCURRENTLY instead. ${MANUAL}`;
  return [warning(`extension pg_repack in ${database}`, 'is refused, as it would replace a table on one node', fix)];
}
