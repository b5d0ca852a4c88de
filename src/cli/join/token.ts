import { joinToken } from '../../admin/handover.ts';
import type { Config } from '../../config/schema.ts';
import { httpAddress } from '../status/ask.ts';

/** The command that makes another machine a node of this cluster. It is valid for a day. */
export function joinLine({ node, nodes, admin, cluster }: Config): string {
  const host = nodes.find(({ id }) => id === node)?.peer.host ?? admin.host;
  return `sudo pgmm join --member ${httpAddress(host, admin.port)} --token ${joinToken(cluster.secret)} --start`;
}
