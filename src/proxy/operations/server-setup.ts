import type { Welcome } from '../../features/join/welcome.ts';
import type { Config } from '../../config/schema.ts';
import { connect } from '../../postgres/connect.ts';
import { readPortableSettings } from '../../postgres/server-profile.ts';
import { readNodeLimits } from '../../features/standby/limits.ts';

interface HostRule {
  readonly type: string;
  readonly database: readonly string[];
  readonly user_name: readonly string[];
  readonly address: string;
  readonly netmask: string | null;
  readonly auth_method: string;
  readonly options: readonly string[] | null;
}

const HOST_RULES = `SELECT type, database, user_name, address, netmask, auth_method, options
  FROM pg_catalog.pg_hba_file_rules WHERE type <> 'local' AND error IS NULL`;

const word = (text: string): string => (/^[\w+.=-]+$/.test(text) ? text : `"${text.replaceAll('"', '""')}"`);

function lineOf({
  type,
  database,
  user_name: users,
  address,
  netmask,
  auth_method: method,
  options,
}: HostRule): string {
  const names = [database, users].map((list) => list.map(word).join(','));
  return [type, ...names, address, ...(netmask === null ? [] : [netmask]), method, ...(options ?? []).map(word)].join(
    ' ',
  );
}

/** Reads the PostgreSQL settings and pg_hba.conf lines that a new node copies from this server. */
export async function readServerSetup(config: Pick<Config, 'postgres'>): Promise<Omit<Welcome, 'secret'>> {
  const client = await connect(config, config.postgres.database, 'pgmm command');
  try {
    const { rows } = await client.ask<HostRule>(HOST_RULES);
    const control = await client.ask<{ id: string }>('SELECT system_identifier::text AS id FROM pg_control_system()');
    const server = { systemIdentifier: control.rows[0].id, limits: await readNodeLimits(client) };
    return { settings: await readPortableSettings(client), hostLines: rows.map(lineOf), server };
  } finally {
    await client.end();
  }
}
