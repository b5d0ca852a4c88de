import type { Welcome } from '../../features/join/welcome.ts';
import type { Config } from '../../config/schema.ts';
import { connect } from '../../postgres/connect.ts';
import { readPortableSettings } from '../../postgres/server-profile.ts';
import { readNodeLimits } from '../../features/standby/limits.ts';
import { readHostRules } from './host-rules.ts';

/** Reads the PostgreSQL settings and the rules for clients that a new node copies from this server. */
export async function readServerSetup(config: Pick<Config, 'postgres'>): Promise<Omit<Welcome, 'secret'>> {
  const client = await connect(config, config.postgres.database, 'pgmm command');
  try {
    const { hostLines, mapLines, usedMaps } = await readHostRules(client);
    const [{ ssl }] = (await client.ask<{ ssl: string }>('SHOW ssl')).rows;
    const control = await client.ask<{ id: string }>('SELECT system_identifier::text AS id FROM pg_control_system()');
    const server = { systemIdentifier: control.rows[0].id, limits: await readNodeLimits(client) };
    return {
      settings: await readPortableSettings(client),
      hostLines: hostLines.map(({ text }) => text),
      maps: mapLines.flatMap(({ map, text }) => (usedMaps.has(map) ? [{ map, text }] : [])),
      hasSsl: ssl === 'on',
      server,
    };
  } finally {
    await client.end();
  }
}
