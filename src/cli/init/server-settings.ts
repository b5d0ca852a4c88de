import { LosslessClient } from '../../postgres/encoding/lossless-client.ts';
import { clientConfig } from '../../postgres/client-config.ts';
import type { Config } from '../../config/schema.ts';
import { checkPostgres, type CheckResult } from '../check.ts';

/** A setting of PostgreSQL that can be mended by one statement, as `pgmm check` found it. */
export interface MissingSetting {
  readonly name: string;
  readonly found: string;
  readonly statement: string;
  readonly needsRestart: boolean;
}

export interface ServerState {
  readonly settings: readonly MissingSetting[];
  /** What no setting cures. */
  readonly others: readonly CheckResult[];
}

/** For which CREATE DATABASE needs no restart of PostgreSQL. */
const SPARE_DATABASES = 5;

const STATEMENT = /^(ALTER SYSTEM (?:SET|RESET) [^;]+;)/;

/** What this server lacks for a cluster of so many nodes. */
export async function examineServer(config: Config, planned: number): Promise<ServerState> {
  const results = await checkPostgres(withNodes(config, planned), SPARE_DATABASES);
  const settings: MissingSetting[] = [];
  const others: CheckResult[] = [];
  for (const result of results) {
    if (result.status === 'ok') continue;
    const { name, found, cure = '' } = result;
    const statement = STATEMENT.exec(cure)?.[1];
    // Only the operator may give up the durability that a synchronous standby provides.
    if (statement === undefined || name === 'synchronous_standby_names') others.push(result);
    else settings.push({ name, found, statement, needsRestart: cure.includes('restart PostgreSQL') });
  }
  return { settings, others };
}

/** Limits depend on the number of nodes, of which the configuration may have only the first. */
function withNodes(config: Config, planned: number): Config {
  const missing = Math.max(0, planned - config.nodes.length);
  return { ...config, nodes: [...config.nodes, ...Array.from({ length: missing }, () => config.nodes[0])] };
}

export async function alterSystem(config: Config, settings: readonly MissingSetting[]): Promise<void> {
  const client = new LosslessClient(clientConfig(config.postgres));
  client.on('error', () => undefined);
  await client.connect();
  try {
    // One by one: ALTER SYSTEM can't run in a transaction block.
    for (const { statement } of settings) await client.query(statement);
    await client.query('SELECT pg_catalog.pg_reload_conf()');
  } finally {
    await client.end();
  }
}
