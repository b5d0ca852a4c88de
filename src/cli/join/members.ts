import { randomBytes } from 'node:crypto';
import { isDeepStrictEqual } from 'node:util';
import {
  acceptInvitation,
  invitationQuery,
  addNodeQuery,
  NEEDS_OPERATOR,
  type Invitation,
  type SignedInvitation,
} from '../../admin/invitation.ts';
import { formatNodeIds } from '../../cluster/messages.ts';
import type { Config, NodeConfig } from '../../config/schema.ts';
import type { NodeId } from '../../runtime/ids.ts';
import { poll } from '../dev/poll.ts';
import type { Print } from '../progress.ts';
import { adminOf } from '../status/ask.ts';
import { handoverQuery, unseal, type Handover, type SealedHandover } from '../../admin/handover.ts';

const TIMEOUT = 5000;
/**
 * Requests to add this node are retried for a while. They fail until the node that joined last has become a voter,
 * which happens shortly after it becomes a member.
 */
const POLL_OPTIONS = { timeoutMs: 15_000, everyMs: 200 };

/** The cluster's node list has changed since this machine's configuration was written. */
export class NodeListChanged extends Error {
  override readonly name = 'NodeListChanged';
}

/** A member is unreachable or has a server error, as opposed to refusing the request. */
export class Unavailable extends Error {
  override readonly name = 'Unavailable';
}

/** The result of asking a node to add this node: true on success, or a text on why the operator must add it. */
type Answer = true | string | NodeListChanged;

async function get(member: string, path: string): Promise<Response> {
  const signal = AbortSignal.timeout(TIMEOUT);
  const response = await fetch(new URL(path, member), { signal }).catch((error: unknown) => {
    const { message, cause } = error as Error;
    const reason = cause instanceof Error ? cause.message : message;
    throw new Unavailable(`${member} does not answer: ${reason}`, { cause: error });
  });
  if (response.status < 500) return response;
  throw new Unavailable(`${member} answers ${response.status}: ${(await response.text()).trim()}`);
}

/** Fetches the cluster secret and the server setup from a member. Returns undefined if its version is too old. */
export async function fetchHandover(member: string, token: string): Promise<Handover | undefined> {
  const response = await get(member, `/handover?${handoverQuery(token)}`);
  if (response.status === 404 || response.status === 401) return undefined;
  if (response.status === 403)
    throw new Error(`${member} refuses the token, which is wrong or has expired: run "pgmm token --join" there`);
  if (!response.ok) throw new Error(`${member} answers ${response.status}: ${(await response.text()).trim()}`);
  return unseal(token, (await response.json()) as SealedHandover);
}

export async function fetchInvitation(member: string, secret: string): Promise<Invitation> {
  const nonce = randomBytes(16).toString('hex');
  const response = await get(member, `/invitation?${invitationQuery(secret, nonce)}`);
  if (response.status === 403) throw new Error(`${member} belongs to a cluster with another secret`);
  if (response.status === 404)
    throw new Error(`${member} runs an earlier version, which does not support this request`);
  if (!response.ok) throw new Error(`${member} answers ${response.status}`);
  return acceptInvitation(secret, nonce, (await response.json()) as SignedInvitation);
}

/**
 * Asks the other nodes to add this node's entry to `nodes`, and returns the IDs of the nodes on which the operator must
 * add it. The nodes are asked in order of ID, stopping at the first failure, so that only one of two machines that join
 * concurrently succeeds.
 */
export async function introduce(config: Config, entry: object, print: Print): Promise<NodeId[]> {
  const left = config.nodes.filter(({ id }) => id !== config.node).sort((a, b) => a.id - b.id);
  for (const other of [...left]) {
    const isAdded = (): Promise<Answer> => introduceTo(other, config, entry);
    const answer = await poll(`node ${other.id} admits this node`, isAdded, POLL_OPTIONS);
    if (answer instanceof NodeListChanged)
      // The caller deletes the new configuration after a NodeListChanged. Throw a plain Error instead if an earlier
      // node has already added this machine, because the configuration is then still needed.
      throw left.length === config.nodes.length - 1 ? answer : new Error(answer.message);
    print(
      answer === true ? `node ${other.id} knows this node` : `node ${other.id} must be configured manually: ${answer}`,
    );
    if (answer !== true) break;
    left.shift();
  }
  return left.map(({ id }) => id);
}

/** Asks one node to add this node's entry. Throws if the node has a temporary objection, so that the caller retries. */
async function introduceTo(other: NodeConfig, config: Config, entry: object): Promise<Answer> {
  const { node, cluster } = config;
  const { id } = other;
  const admin = adminOf(other);
  const invitation = await fetchInvitation(admin, cluster.secret).catch((error: unknown) => (error as Error).message);
  if (typeof invitation === 'string') return invitation;
  if ((invitation.node ?? id) !== id) return `${admin} belongs to another node`;
  const [known, own] = [invitation, config].map(({ nodes }) => nodes.find((one) => one.id === node)?.peer);
  if (isDeepStrictEqual(known, own)) return true;
  if (known !== undefined)
    return new NodeListChanged(`${known.host}:${known.port} has become node ${node} at node ${id}`);
  const [theirs, ours] = [invitation, config].map(({ nodes }) =>
    formatNodeIds(nodes.map((one) => one.id).filter((one) => one !== node)),
  );
  // With a different node list, this node would never become a voter, and would block all later changes of the list.
  if (theirs !== ours) return new NodeListChanged(`node ${id} now has nodes ${theirs}, not ${ours}`);
  if (invitation.challenge === undefined) return 'its admin.join is "manual"';
  const url = `${admin}/nodes?${addNodeQuery(cluster.secret, invitation.challenge, entry)}`;
  const response = await fetch(url, { method: 'POST', signal: AbortSignal.timeout(TIMEOUT) });
  const body = (await response.text()).trim();
  if (response.status === NEEDS_OPERATOR) return body;
  if (!response.ok) throw new Error(body);
  return true;
}
