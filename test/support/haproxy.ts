import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { blocksOf } from '../unit/docs/pages.ts';
import { freePort } from './free-ports.ts';
import { queryOnce } from './query-once.ts';
import type { RunningCluster } from './running-cluster.ts';
import { waitFor } from './wait-for.ts';

/**
 * Runs HAProxy with sections of the manual, and returns a URI for each. `nodes` maps the manual's nodes to those of the
 * cluster. The manual's other nodes are omitted.
 */
export async function startHaproxy(
  cluster: RunningCluster,
  sections: readonly string[],
  nodes: Readonly<Partial<Record<string, number>>>,
) {
  const blocks = blocksOf('docs/tools/haproxy.md', 'conf');
  const ports = await Promise.all(sections.map(() => freePort()));
  const text = sections
    .map((name, at) =>
      blocks.find((one) => one.startsWith(`listen ${name}\n`))!.replace(/\*:\d+/, `127.0.0.1:${ports[at]}`),
    )
    .join('\n')
    .replaceAll(/(server \w+) 10\.0\.0\.(\d):6432/g, (_, server: string, id: string) => {
      if (nodes[id] === undefined) return '';
      const { uri, metrics } = cluster.node(nodes[id]);
      return `${server} ${new URL(uri).host} port ${new URL(metrics).port}`;
    });
  const file = join(cluster.dir, 'haproxy.cfg');
  writeFileSync(file, `${text}\n`);
  const haproxy = spawn('/usr/sbin/haproxy', ['-db', '-n', '200', '-f', file], { stdio: 'ignore' });
  const stop = async (): Promise<void> => {
    if (haproxy.kill()) await once(haproxy, 'exit');
  };
  const uris = ports.map((port) => `postgresql://${cluster.role}@127.0.0.1:${port}/${cluster.database}`);
  await waitFor('HAProxy listens', () => queryOnce(uris[0], 'SELECT 1')).catch(async (error: unknown) => {
    await stop();
    throw error;
  });
  return { uris, stop };
}
