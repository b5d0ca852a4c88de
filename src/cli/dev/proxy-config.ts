import { stringify } from 'yaml';
import { DEFAULTS } from '../../config/defaults.ts';
import { HOST } from './ports.ts';
import type { PortPlan, Service } from './ports.ts';

/** The clients of each node. The rest of a server's 400 connections remain for the proxy, and for direct clients. */
export const MAX_CLIENTS = 300;

export interface ProxyConfigInput {
  readonly node: number;
  readonly ports: PortPlan;
  readonly secret: string;
  readonly dataDir: string;
  /** The socket directory or host of this node's PostgreSQL server. */
  readonly postgresHost: string;
  /** Whether the nodes connect to each other through TCP relays, which can simulate partitions. */
  readonly relays: boolean;
  /** Whether template1 stays outside the cluster. Tools such as pg_dumpall then fail, because they connect to it. */
  readonly localTemplate?: boolean | undefined;
  readonly allowUntestedVersion?: boolean | undefined;
  /** The node ID of the witness, if there is one. */
  readonly witness?: number | undefined;
  readonly followers?: readonly number[];
  /** The URL of the Redis server that provides the third vote. */
  readonly referee?: string | undefined;
  /** The settings for a reclone: PostgreSQL's data directory, and the shell commands that stop and start the server. */
  readonly reclone: { readonly dataDirectory: string; readonly stop: string; readonly start: string };
}

/**
 * Returns the text of one proxy's configuration file. If `input.relays` is set, the other nodes are listed with the
 * ports of the TCP relays that forward to them.
 */
export function proxyConfig(input: ProxyConfigInput): string {
  const { node, ports, secret, dataDir, postgresHost, relays, witness, referee, reclone } = input;
  const address = (to: number, service: Service): { host: string; port: number } => ({
    host: HOST,
    port: to === node || !relays ? ports.of(service, to) : ports.relay(node, to, service),
  });
  const config = {
    node,
    cluster: { name: 'dev', secret },
    data_dir: dataDir,
    ...(node !== witness && { listen: { host: HOST, port: ports.client(node) } }),
    peer_listen: { host: HOST, port: ports.peer(node) },
    admin: { host: HOST, port: ports.admin(node) },
    ...(node !== witness && {
      postgres: {
        host: postgresHost,
        port: ports.postgres(node),
        user: 'postgres',
        database: 'postgres',
        allow_untested_version: input.allowUntestedVersion,
      },
      databases: input.localTemplate === true ? ['postgres'] : ['postgres', 'template1'],
      session: { max_connections: MAX_CLIENTS, drain_timeout: DEFAULTS.session.drain_timeout },
      reclone: {
        mode: 'automatic',
        data_directory: reclone.dataDirectory,
        stop: reclone.stop,
        start: reclone.start,
        keep_old: false,
      },
    }),
    nodes: ports.ids.map((id) => ({
      id,
      peer: address(id, 'peer'),
      ...(input.followers?.includes(id) === true && { follower: true }),
      ...(id === witness ? { witness: true } : { postgres: address(id, 'postgres'), client: address(id, 'client') }),
    })),
    ...(referee !== undefined && { referee }),
  };
  return `# Written by \`pgmm dev up\` at each start.\n${stringify(config)}`;
}
