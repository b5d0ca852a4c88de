import { LosslessClient } from '../../postgres/encoding/lossless-client.ts';
import { clientConfig } from '../../postgres/client-config.ts';
import type { Config } from '../../config/schema.ts';
import { checkPostgres, type CheckResult } from '../check.ts';

/** A PostgreSQL setting that `pgmm check` objects to, with the ALTER SYSTEM statement that fixes it. */
export interface MissingSetting {
  readonly name: string;
  readonly found: string;
  readonly statement: string;
  readonly needsRestart: boolean;
}

export interface ServerState {
  readonly settings: readonly MissingSetting[];
  /** The problems that cannot be fixed automatically with ALTER SYSTEM. */
  readonly others: readonly CheckResult[];
}

/** PostgreSQL's limits are set high enough that this many more databases can be created without a restart. */
const SPARE_DATABASES = 5;

const STATEMENT = /^(ALTER SYSTEM (?:SET|RESET) [^;]+;)/;

/** Finds the changes that this server needs for a cluster of `planned` nodes. */
export async function examineServer(config: Config, planned: number): Promise<ServerState> {
  const results = await checkPostgres(withNodes(config, planned), SPARE_DATABASES);
  const settings: MissingSetting[] = [];
  const others: CheckResult[] = [];
  for (const result of results) {
    if (result.status === 'ok') continue;
    const { name, found, cure = '' } = result;
    const statement = STATEMENT.exec(cure)?.[1];
    // Never clear synchronous_standby_names automatically: that reduces durability, so the operator must decide.
    if (statement === undefined || name === 'synchronous_standby_names') others.push(result);
    else settings.push({ name, found, statement, needsRestart: cure.includes('restart PostgreSQL') });
  }
  return { settings, others };
}

/**
 * Pads `config.nodes` with dummy entries to the length `planned`. PostgreSQL's required limits are computed from the
 * length of that list, which may contain only the first node so far.
 */
function withNodes(config: Config, planned: number): Config {
  const missing = Math.max(0, planned - config.nodes.length);
  return { ...config, nodes: [...config.nodes, ...Array.from({ length: missing }, () => config.nodes[0])] };
}

export async function alterSystem(config: Config, settings: readonly MissingSetting[]): Promise<void> {
  const client = new LosslessClient(clientConfig(config.postgres));
  client.on('error', () => undefined);
  await client.connect();
  try {
    // Send the statements separately, because ALTER SYSTEM cannot run in a transaction block.
    for (const { statement } of settings) await client.query(statement);
    await client.query('SELECT pg_catalog.pg_reload_conf()');
  } finally {
    await client.end();
  }
}
