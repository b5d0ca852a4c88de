import { InvalidArgumentError } from 'commander';
import type { Config } from '../../config/schema.ts';
import type { ControlClient } from '../../postgres/control-client.ts';
import { inDatabase } from '../../proxy/operations/own-connection.ts';
import { NODE_LIMITS, readNodeLimits, type Limits } from '../../features/standby/limits.ts';
import type { MachineOptions } from '../init/options.ts';
import type { Print } from '../progress.ts';
import { controlService } from '../service.ts';

export const STANDBYS_PAGE = 'docs/how-to/convert-standbys.md';

/** Parses one value of `join --prepare`. */
export function parseLimit(text: string, earlier: Limits = {}): Limits {
  const [, name = '', value] = /^(\w+)=(\d{1,6})$/.exec(text) ?? [];
  if (NODE_LIMITS.includes(name)) return { ...earlier, [name]: Number(value) };
  throw new InvalidArgumentError('expected a limit as "pgmm init" prints it, such as max_connections=200.');
}

/** Patroni would undo the settings, and rewind a promoted standby. */
export async function refusePatroni(client: ControlClient): Promise<void> {
  const { rowCount } = await client.ask(
    `SELECT FROM pg_catalog.pg_stat_activity JOIN pg_catalog.pg_roles r ON r.oid = usesysid
     WHERE r.rolsuper AND backend_type = 'client backend' AND application_name ~ '^Patroni( |$)'`,
  );
  if (rowCount !== 0) throw new Error(`Patroni manages this server: release it first, as in ${STANDBYS_PAGE}`);
}

/**
 * Raises a standby's limits to at least `limits`, and applies the settings in `modes`. All of them need a restart.
 * Returns whether they are in effect.
 */
export async function prepareStandby(
  config: Pick<Config, 'postgres'>,
  limits: Limits,
  modes: Readonly<Record<string, string>>,
  { start, alterSystem = start, dryRun }: MachineOptions,
  print: Print,
): Promise<boolean> {
  const alters = alterSystem === true && dryRun !== true;
  const changed = await inDatabase(config, config.postgres.database, async (client) => {
    await refusePatroni(client);
    const low = Object.entries(await readNodeLimits(client)).filter(([name, own]) => own < limits[name]);
    const statements = low.map(([name]) => `ALTER SYSTEM SET ${name} = ${Math.floor(limits[name])};`);
    for (const [name, value] of Object.entries({ wal_level: 'logical', ...modes })) {
      const { rowCount } = await client.ask('SELECT WHERE pg_catalog.current_setting($1) = $2', [name, value]);
      if (rowCount === 0) statements.push(`ALTER SYSTEM SET ${name} = ${value};`);
    }
    for (const statement of statements) {
      if (alters) await client.ask(statement);
      print(`PostgreSQL: ${alters ? 'set' : 'to be set'}: ${statement}`);
    }
    return statements.length > 0;
  });
  if (!changed || !alters || start !== true) return !changed;
  print('restarting PostgreSQL');
  await controlService({ action: 'restart-postgres', port: config.postgres.port });
  return true;
}
