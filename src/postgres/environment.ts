import type { ClientConfig } from 'pg';

/** Keeps the PG… variables of the operator's shell from changing a connection that the configuration describes. */

/** Node-postgres has these options, but its types omit them. */
interface MoreOptions {
  readonly replication?: string;
  readonly sslnegotiation?: string;
  readonly scramMaxIterations?: number;
}

/**
 * Gives a value to the options that node-postgres would otherwise take from the environment, unless a URI describes the
 * connection. It also lifts the library's limit on `scram_iterations`, which libpq does not have.
 */
export function completeOptions(config: ClientConfig & MoreOptions): ClientConfig {
  const unlimited = { ...config, scramMaxIterations: 0 };
  if (config.connectionString !== undefined) return unlimited;
  const { ssl = false, replication = 'false' } = config;
  return Object.assign(unlimited, { ssl, replication, sslnegotiation: 'postgres', client_encoding: 'utf8' });
}

/**
 * Returns the environment of a program such as pg_dump, which connects as `variables` say. Of libpq's own variables it
 * inherits only the sources of a password, which apply if the configuration has none.
 */
export function programEnvironment(variables: NodeJS.ProcessEnv): NodeJS.ProcessEnv {
  const inherited = Object.entries(process.env).filter(([name]) => !/^PG(?!MM_|PASSWORD$|PASSFILE$)/.test(name));
  return { ...Object.fromEntries(inherited), ...variables };
}
