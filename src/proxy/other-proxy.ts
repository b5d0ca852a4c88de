import { once } from 'node:events';
import { createServer } from 'node:net';
import type { Config } from '../config/schema.ts';
import { connect } from '../postgres/connect.ts';
import type { ControlClient } from '../postgres/control-client.ts';
import { errorCode } from '../postgres/errors.ts';

/**
 * A proxy that has accepted a server checks it at least twice in each `heartbeat.timeout` (proxy/resource-checks.ts). A
 * backend that has been silent for longer is left from a proxy that has vanished.
 */
const RUNNING_PROXY = `
SELECT pid FROM pg_catalog.pg_stat_activity WHERE application_name = 'pgmm health' AND usesysid IN (
  SELECT oid FROM pg_catalog.pg_roles WHERE rolsuper)
AND query_start > pg_catalog.clock_timestamp() - $1::pg_catalog.float8 * '1 ms'::pg_catalog.interval`;

/**
 * Throws if a proxy is using the server. The caller knows that it is not this node's own. A second one would terminate
 * the first one's sessions, and could roll back transactions for which that one has voted.
 */
export async function refuseOtherProxy(client: ControlClient, { postgres, heartbeat }: Config): Promise<void> {
  const found = (await client.ask<{ pid: number }>(RUNNING_PROXY, [heartbeat.timeout])).rows.at(0);
  if (found === undefined) return;
  throw new Error(
    `another proxy is using PostgreSQL at ${postgres.host}:${postgres.port} (backend ${found.pid}): correct ` +
      'postgres.host and postgres.port, or stop that proxy',
  );
}

/** The errors of a server that is down or damaged, which no proxy can be using. */
const UNUSABLE = /^(ECONNREFUSED|ENOENT|08...|57P03|3D000|58...|XX...)$/;

/** Like `refuseOtherProxy`, for a command that changes or replaces the server's data. */
export async function refuseServerInUse(config: Config): Promise<void> {
  const client = await connect(config, config.postgres.database, 'pgmm command').catch((error: unknown) => {
    if (!UNUSABLE.test(errorCode(error))) throw error;
  });
  if (client !== undefined) await refuseOtherProxy(client, config).finally(() => client.end());
}

/**
 * Throws if the peer port is in use. Call this before opening `data_dir`, which removes files that a running proxy
 * needs. The lock file does not suffice, because an operator may have deleted it.
 */
export async function refusePortInUse({ peerListen: { host, port } }: Config): Promise<void> {
  const server = createServer((socket) => socket.destroy());
  await once(server.listen(port, host), 'listening');
  await once(server.close(), 'close');
}
