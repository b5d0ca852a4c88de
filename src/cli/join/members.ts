import { randomBytes } from 'node:crypto';
import { isDeepStrictEqual } from 'node:util';
import {
  acceptInvitation,
  invitationQuery,
  addNodeQuery,
  entriesIn,
  type Invitation,
  type SignedInvitation,
} from '../../features/join/invitation.ts';
import { formatNodeIds, NOT_UPGRADED } from '../../cluster/core/node-list.ts';
import { allNodes, isFollower, type Config, type NodeConfig } from '../../config/schema.ts';
import type { NodeId } from '../../runtime/ids.ts';
import { poll } from '../dev/poll.ts';
import { httpRequest, requestFailure, type HttpAnswer } from '../http-request.ts';
import type { Print } from '../progress.ts';
import { adminOf } from '../status/ask.ts';
import { welcomeQuery, unseal, type Welcome, type SealedWelcome } from '../../features/join/welcome.ts';
import { NEEDS_OPERATOR } from '../../admin/needs-operator.ts';

const TIMEOUT = 5000;
/**
 * How long to retry a request to add this node. If another node has just joined, the cluster refuses the request until
 * that node has become a voter, which happens shortly after its admission.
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

/**
 * Another node's answer to the request to add this node. True means success. A string is the reason why the operator
 * must configure that node manually.
 */
type Answer = true | string | NodeListChanged;

async function get(member: string, path: string): Promise<HttpAnswer> {
  const signal = AbortSignal.timeout(TIMEOUT);
  const response = await httpRequest(new URL(path, member), { signal }).catch((error: unknown) => {
    throw new Unavailable(`${member} does not answer: ${requestFailure(error)}`, { cause: error });
  });
  if (response.status < 500) return response;
  throw new Unavailable(`${member} answers ${response.status}: ${response.body.trim()}`);
}

/**
 * Fetches the cluster secret, the PostgreSQL settings and the pg_hba.conf host lines from the node at the URL `member`.
 */
export async function fetchWelcome(member: string, token: string): Promise<Welcome> {
  const response = await get(member, `/handover?${welcomeQuery(token)}`);
  if (response.status === 403)
    throw new Error(`${member} refuses the token, which is wrong or has expired: run "pgmm token --join" there`);
  if (response.status >= 300) throw new Error(`${member} answers ${response.status}: ${response.body.trim()}`);
  return unseal(token, JSON.parse(response.body) as SealedWelcome);
}

export async function fetchInvitation(member: string, secret: string): Promise<Invitation> {
  const nonce = randomBytes(16).toString('hex');
  const response = await get(member, `/invitation?${invitationQuery(secret, nonce)}`);
  if (response.status === 403) throw new Error(`${member} belongs to a cluster with another secret`);
  if (response.status >= 300) throw new Error(`${member} answers ${response.status}`);
  return acceptInvitation(secret, nonce, JSON.parse(response.body) as SignedInvitation);
}

export const whyNoFollower = ({ followers, objectionToFollower }: Invitation): string | undefined =>
  followers === undefined ? NOT_UPGRADED : objectionToFollower;

/**
 * Asks each other voter to add this node to its `nodes` setting. Returns the IDs of the nodes that the operator must
 * still configure manually.
 *
 * The nodes are asked in order of ID, and the first failure ends the loop. If two machines join at once, they therefore
 * ask the same node first, and only one of them gets further.
 */
export async function introduce(config: Config, entry: object, print: Print): Promise<NodeId[]> {
  const others = config.nodes.filter(({ id }) => id !== config.node).sort((a, b) => a.id - b.id);
  const left = [...others];
  for (const other of others) {
    const isAdded = (): Promise<Answer> => introduceTo(other, config, entry);
    const answer = await poll(`node ${other.id} admits this node`, isAdded, POLL_OPTIONS);
    if (answer instanceof NodeListChanged)
      // A NodeListChanged makes the caller delete this machine's new configuration file. If some node has already added
      // this machine, the file is still needed, so throw a plain Error in that case.
      throw other === others[0] ? answer : new Error(answer.message);
    print(describeAnswer(other.id, answer));
    if (answer !== true) break;
    left.shift();
  }
  return left.map(({ id }) => id);
}

/** Like `introduce`, for the other followers. None of them can stop the join. */
export async function introduceToFollowers(config: Config, entry: object, print: Print): Promise<NodeId[]> {
  const ask = async (other: NodeConfig): Promise<NodeId[]> => {
    const isAdded = (): Promise<Answer> => introduceTo(other, config, entry);
    const answer = await poll(`node ${other.id} admits this node`, isAdded, POLL_OPTIONS).catch(
      (error: unknown) => error as Error,
    );
    print(describeAnswer(other.id, answer instanceof Error ? answer.message : answer));
    return answer === true ? [] : [other.id];
  };
  return (await Promise.all(config.followers.filter(({ id }) => id !== config.node).map(ask))).flat();
}

const describeAnswer = (id: NodeId, answer: true | string): string =>
  answer === true ? `node ${id} knows this node` : `node ${id} must be configured manually: ${answer}`;

/**
 * Asks the node `other` to add this node to its configuration. Throws on a temporary refusal, so the caller retries.
 */
async function introduceTo(other: NodeConfig, config: Config, entry: object): Promise<Answer> {
  const { node, cluster } = config;
  const { id } = other;
  const admin = adminOf(other);
  const invitation = await fetchInvitation(admin, cluster.secret).catch((error: unknown) => (error as Error).message);
  if (typeof invitation === 'string') return invitation;
  if (invitation.node !== id) return `${admin} belongs to another node`;
  const [known, own] = [entriesIn(invitation), allNodes(config)].map((all) => all.find((one) => one.id === node)?.peer);
  if (isDeepStrictEqual(known, own)) return true;
  if (known !== undefined)
    return new NodeListChanged(`${known.host}:${known.port} has become node ${node} at node ${id}`);
  const [theirs, ours] = [invitation, config].map(({ nodes }) =>
    formatNodeIds(nodes.map((one) => one.id).filter((one) => one !== node)),
  );
  // This node and `other` must agree on which nodes already exist. Otherwise this node would never become a voter, and
  // its unfinished join would block all further changes to the node list.
  if (theirs !== ours && !other.follower) return new NodeListChanged(`node ${id} now has nodes ${theirs}, not ${ours}`);
  const objection = isFollower(config) ? whyNoFollower(invitation) : undefined;
  if (objection !== undefined) throw new Error(objection);
  if (invitation.challenge === undefined) return 'its admin.join is "manual"';
  const url = `${admin}/nodes?${addNodeQuery(cluster.secret, invitation.challenge, entry)}`;
  const response = await httpRequest(new URL(url), { method: 'POST', signal: AbortSignal.timeout(TIMEOUT) });
  const body = response.body.trim();
  if (response.status === NEEDS_OPERATOR) return body;
  if (response.status >= 300) throw new Error(body);
  return true;
}
