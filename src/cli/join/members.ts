import { randomBytes } from 'node:crypto';
import { isIPv6 } from 'node:net';
import { isDeepStrictEqual } from 'node:util';
import {
  acceptInvitation,
  askToJoin,
  introduction,
  type Invitation,
  type SignedInvitation,
} from '../../admin/invitation.ts';
import type { Config, NodeConfig } from '../../config/schema.ts';
import type { NodeId } from '../../runtime/ids.ts';
import { FatalProbeError, poll } from '../dev/poll.ts';
import type { Print } from '../progress.ts';

const TIMEOUT = 5000;
/** The node that joined before becomes a voter a moment after it is a member. */
const PATIENCE = { timeoutMs: 15_000, everyMs: 200 };

export async function fetchInvitation(member: string, secret: string): Promise<Invitation> {
  const nonce = randomBytes(16).toString('hex');
  const url = new URL(`/invitation?${askToJoin(secret, nonce)}`, member);
  const response = await fetch(url, { signal: AbortSignal.timeout(TIMEOUT) }).catch((error: unknown) => {
    const { message, cause } = error as Error;
    throw new Error(`${member} does not answer: ${cause instanceof Error ? cause.message : message}`, { cause: error });
  });
  if (response.status === 403) throw new Error(`${member} belongs to a cluster with another secret`);
  if (response.status === 404) throw new Error(`${member} is of an earlier version, which can't be asked`);
  if (!response.ok) throw new Error(`${member} answers ${response.status}`);
  return acceptInvitation(secret, nonce, (await response.json()) as SignedInvitation);
}

/**
 * Asks the other nodes to put this one's entry under `nodes`, and answers those where an operator has to. They are
 * asked in the order of their ids, and none behind one that can't be, so that of two new machines only one gets in.
 */
export async function introduce(config: Config, entry: object, print: Print): Promise<NodeId[]> {
  const left = config.nodes.filter(({ id }) => id !== config.node).sort((a, b) => a.id - b.id);
  for (const other of [...left]) {
    const isAdded = (): Promise<true | string> => introduceTo(other, config, entry);
    const answer = await poll(`node ${other.id} lets this node in`, isAdded, PATIENCE);
    print(answer === true ? `node ${other.id} knows this node` : `node ${other.id} has to be told: ${answer}`);
    if (answer !== true) break;
    left.shift();
  }
  return left.map(({ id }) => id);
}

/** Answers why that node can't be asked, and throws what it objects. */
async function introduceTo({ id, peer }: NodeConfig, config: Config, entry: object): Promise<true | string> {
  const { node, cluster } = config;
  // As the defaults, `init` and `join` have it.
  const admin = `http://${isIPv6(peer.host) ? `[${peer.host}]` : peer.host}:${peer.port + 1}`;
  const invitation = await fetchInvitation(admin, cluster.secret).catch((error: unknown) => (error as Error).message);
  if (typeof invitation === 'string') return invitation;
  if ((invitation.node ?? id) !== id) return `${admin} belongs to another node`;
  const [known, own] = [invitation, config].map(({ nodes }) => nodes.find((one) => one.id === node)?.peer);
  if (isDeepStrictEqual(known, own)) return true;
  if (known !== undefined)
    throw new FatalProbeError(`${known.host} has become node ${node}: remove this configuration, and join again`);
  if (invitation.challenge === undefined) return 'its admin.join is "manual"';
  const url = `${admin}/nodes?${introduction(cluster.secret, invitation.challenge, entry)}`;
  const response = await fetch(url, { method: 'POST', signal: AbortSignal.timeout(TIMEOUT) });
  const words = (await response.text()).trim();
  if (!response.ok) throw new Error(words);
  return true;
}
