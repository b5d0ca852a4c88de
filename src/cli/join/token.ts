import { joinToken } from '../../features/join/welcome.ts';
import { allNodes, type Config } from '../../config/schema.ts';
import { httpAddress } from '../status/ask.ts';

/** Returns the `pgmm join` command line for another machine. The token in it is valid for 24 hours. */
export function joinLine(config: Config): string {
  const { node, admin, cluster } = config;
  const host = allNodes(config).find(({ id }) => id === node)?.peer.host ?? admin.host;
  return `sudo pgmm join --member ${httpAddress(host, admin.port)} --token ${joinToken(cluster.secret)} --start`;
}
