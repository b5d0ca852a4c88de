import { dirname } from 'node:path';
import { queryOnce } from '../../test/support/query-once.ts';
import type { SlowDisk } from '../../test/support/slow-disk.ts';
import { startStandbys } from '../standbys.ts';
import { startProxies } from '../targets.ts';
import { startPatroni } from './patroni.ts';
import type { Role, System } from './system.ts';

async function directoryOf(uri: string): Promise<string> {
  return dirname((await queryOnce<{ data_directory: string }>(uri, 'SHOW data_directory'))[0].data_directory);
}

async function startPgmm({ postgresBin, env }: SlowDisk, role: Role, isEarly = false): Promise<System> {
  const settings = { member: { exclude_early: isEarly } };
  const cluster = await startProxies({ nodes: 3, postgresBin, env, settings, relays: true });
  const leader = await cluster.leader();
  // Of two followers without a link, the one with the higher ID leaves.
  const [other, follower] = [1, 2, 3].filter((node) => node !== leader);
  const node = role === 'leader' ? leader : follower;
  const [postmaster, proxy] = [cluster.postgres[node - 1], cluster.proxies[node - 1]];
  return {
    ports: cluster.ports.filter((_, index) => index + 1 !== node),
    victim: {
      port: cluster.ports[node - 1],
      directory: await directoryOf(cluster.servers[node - 1]),
      postmaster,
      processes: [postmaster, proxy],
    },
    network: {
      delay: (milliseconds) => cluster.dev('delay', String(node), String(milliseconds)),
      heal: () => cluster.dev('heal'),
      cutLink: () => cluster.dev('partition', String(node), String(other)),
    },
    stop: () => cluster.stop(),
  };
}

async function startQuorum({ postgresBin }: SlowDisk, role: Role): Promise<System> {
  const servers = await startStandbys({ nodes: 3, postgresBin }, 'any');
  const index = role === 'leader' ? 0 : 1;
  const postmaster = servers.postgres[index];
  return {
    ports: servers.ports,
    victim: { directory: await directoryOf(servers.uris[index]), postmaster, processes: [postmaster] },
    stop: () => servers.stop(),
  };
}

export const SYSTEMS = { pgmm: startPgmm, patroni: startPatroni, 'any-1': startQuorum };
export type SystemName = keyof typeof SYSTEMS;
