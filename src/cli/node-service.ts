import type { CommandService } from '../cluster/links/command-channel.ts';
import { dialService } from '../cluster/links/command-links.ts';
import { LinkSecrets } from '../cluster/links/link-secrets.ts';
import { LinkTls } from '../cluster/links/link-tls.ts';
import { commandSecrets } from '../cluster/secrets/keyring.ts';
import { allNodes, type Config } from '../config/schema.ts';
import { linkTls } from '../proxy/parts.ts';

/** Opens a service on any node, through the proxy that `config` belongs to. The caller must close it. */
export function openNodeService(config: Config, node: number, service: string): Promise<CommandService> {
  const { peerListen } = config;
  const host = ['0.0.0.0', '::'].includes(peerListen.host) ? '127.0.0.1' : peerListen.host;
  return open(config, { node: config.node, host, port: peerListen.port }, node, service);
}

/** Opens a service directly on another node, for a node whose own proxy has not started yet. */
export async function openPeerService(config: Config, node: number, service: string): Promise<CommandService> {
  const other = allNodes(config).find(({ id }) => id === node);
  if (other === undefined) throw new Error(`node ${node} is not listed under "nodes"`);
  return await open(config, { node: other.id, ...other.peer }, node, service);
}

async function open(
  config: Config,
  via: Parameters<typeof dialService>[1],
  node: number,
  service: string,
): Promise<CommandService> {
  const { node: self, cluster } = config;
  const tls = linkTls(config, console.error);
  const accepted = commandSecrets(config.dataDir, cluster.secret);
  const secrets = new LinkSecrets({ accepted, known: accepted });
  return await dialService({ self, cluster: cluster.name, secrets, tls: tls && new LinkTls(tls) }, via, {
    node,
    service,
  });
}
