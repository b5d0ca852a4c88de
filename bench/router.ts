import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { startCluster } from '../test/support/cluster.ts';
import { freePort } from '../test/support/free-ports.ts';
import { queryOnce } from '../test/support/query-once.ts';
import { Interrupts } from './interrupts.ts';
import { Pgbench } from './pgbench.ts';
import { Pairs, type PairOptions } from './pooler.ts';

const haproxyConfig = (port: number, node: string): string => `listen postgres
  bind 127.0.0.1:${port}
  timeout connect 10s
  timeout client 1h
  timeout server 1h
  server node ${node}
`;

/** `npm run bench -- router`: compares a router with HAProxy in front of the same node. */
export async function router(options: PairOptions & { pgbench?: string; postgresBin?: string }): Promise<void> {
  const pgbench = await Pgbench.find(options.pgbench);
  const interrupts = new Interrupts();
  const cluster = await startCluster({
    defaultTimers: true,
    asSuperuser: true,
    postgresBin: options.postgresBin,
    relays: false,
    router: true,
  });
  let haproxy;
  try {
    const { uri, pid } = (await (await cluster.ready()).status()).router!;
    const [{ port: used }] = await queryOnce(uri, 'SHOW port');
    const node = [1, 2, 3].map((id) => cluster.node(id)).find(({ postgresPort }) => postgresPort === Number(used))!;
    const [file, port] = [join(cluster.dir, 'haproxy.cfg'), await freePort()];
    writeFileSync(file, haproxyConfig(port, new URL(node.uri).host));
    await once((haproxy = spawn('haproxy', ['-f', file], { stdio: 'inherit' })), 'spawn');
    const side = { port: Number(new URL(uri).port), pid: pid! };
    await pgbench.load(side.port, options.scale);
    await new Pairs(options, pgbench, side, interrupts).routed({ port, pid: haproxy.pid! });
  } finally {
    haproxy?.kill();
    await cluster.stop();
    interrupts.end();
  }
}
