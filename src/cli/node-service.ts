import type { CommandService } from '../cluster/links/command-channel.ts';
import { dialService } from '../cluster/links/command-links.ts';
import { LinkSecrets } from '../cluster/links/link-secrets.ts';
import { LinkTls } from '../cluster/links/link-tls.ts';
import { commandSecrets } from '../cluster/secrets/keyring.ts';
import type { Config } from '../config/schema.ts';
import { linkTls } from '../proxy/parts.ts';

/** Opens a service on any node, through the proxy that `config` belongs to. The caller must close it. */
export async function openNodeService(config: Config, node: number, service: string): Promise<CommandService> {
  const { node: self, cluster, peerListen } = config;
  const tls = linkTls(config, console.error);
  const host = ['0.0.0.0', '::'].includes(peerListen.host) ? '127.0.0.1' : peerListen.host;
  const accepted = commandSecrets(config.dataDir, cluster.secret);
  const secrets = new LinkSecrets({ accepted, known: accepted });
  return await dialService(
    { self, cluster: cluster.name, secrets, tls: tls && new LinkTls(tls) },
    { node: self, host, port: peerListen.port },
    { node, service },
  );
}
