import pg from 'pg';
import { Router, type RouterOptions } from '../../../src/router/router.ts';
import { createLogger } from '../../../src/runtime/log.ts';
import { freePort } from '../free-ports.ts';
import type { RunningCluster } from '../running-cluster.ts';
import { waitFor } from '../wait-for.ts';

export const addressOf = (cluster: RunningCluster, node: number) => ({
  host: '127.0.0.1',
  port: Number(new URL(cluster.node(node).uri).port),
});

/** Starts a router in this process. It prefers the nodes in the order of `seeds`. */
export async function startRouter(cluster: RunningCluster, options: Partial<RouterOptions> = {}) {
  const metricsAddress = { host: '127.0.0.1', port: await freePort() };
  let rank = 0;
  const router = new Router({
    seeds: options.seeds ?? [1, 2, 3].map((node) => addressOf(cluster, node)),
    listen: { host: '127.0.0.1', port: 0 },
    metricsAddress,
    policy: 'one',
    isReadOnly: false,
    repeats: 'unlocked',
    repeatBytes: 1024 * 1024,
    timeout: 90_000,
    nodeTimeout: 20_000,
    tls: undefined,
    clientTls: undefined,
    random: () => rank++,
    log: createLogger('error'),
    ...options,
  });
  const port = await router.start();
  const clients: pg.Client[] = [];
  /** Returns the values of the series whose names begin with `pgmm_router_` and `prefix`. */
  const metrics = async (prefix: string): Promise<number[]> => {
    const page = await (await fetch(`http://127.0.0.1:${metricsAddress.port}/metrics`)).text();
    return page
      .split('\n')
      .flatMap((line) => (line.startsWith(`pgmm_router_${prefix}`) ? Number(line.split(' ')[1]) : []));
  };
  const closeClients = () => Promise.all(clients.splice(0).map((client) => client.end()));
  return {
    port,
    uri: `postgresql://${cluster.role}@127.0.0.1:${port}/${cluster.database}`,
    metrics,
    closeClients,
    heldSessions: async (): Promise<unknown> =>
      (await fetch(`http://127.0.0.1:${metricsAddress.port}/sessions`)).json(),
    hasNodes: (count: number) =>
      waitFor(`${count} nodes are ready`, async () => (await metrics('node_ready')).filter(Boolean).length >= count),
    allCanMove: () => waitFor('all sessions can move', async () => (await metrics('immovable'))[0] === 0),
    /** `ended` resolves to the error that ends the idle session. */
    async connect(config: pg.ClientConfig = {}) {
      const client = new pg.Client({
        host: '127.0.0.1',
        port,
        user: cluster.role,
        database: cluster.database,
        ...config,
      });
      const ended = new Promise<Error>((resolve) => client.on('error', resolve));
      clients.push(client);
      await client.connect();
      const value = async (text: string): Promise<unknown> =>
        (await client.query({ text, rowMode: 'array' })).rows[0][0];
      return Object.assign(client, { ended, value });
    },
    async stop() {
      await closeClients();
      await router.stop(0);
    },
  };
}

export type TestRouter = Awaited<ReturnType<typeof startRouter>>;
