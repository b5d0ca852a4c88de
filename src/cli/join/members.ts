import { randomBytes } from 'node:crypto';
import { isDeepStrictEqual } from 'node:util';
import {
  acceptInvitation,
  askToJoin,
  introduction,
  NEEDS_OPERATOR,
  type Invitation,
  type SignedInvitation,
} from '../../admin/invitation.ts';
import { nodeNames } from '../../cluster/messages.ts';
import type { Config, NodeConfig } from '../../config/schema.ts';
import type { NodeId } from '../../runtime/ids.ts';
import { poll } from '../dev/poll.ts';
import type { Print } from '../progress.ts';
import { adminOf } from '../status/ask.ts';
import { askForHandover, unseal, type Handover, type SealedHandover } from '../../admin/handover.ts';

const TIMEOUT = 5000;
/** The node that joined before becomes a voter a moment after it is a member. */
const PATIENCE = { timeoutMs: 15_000, everyMs: 200 };

/** The cluster has other nodes than when this machine's configuration was written. */
export class Overtaken extends Error {
  override readonly name = 'Overtaken';
}

/** A member cannot answer now. It has not refused the request. */
export class Unavailable extends Error {
  override readonly name = 'Unavailable';
}

/** True where a node knows this one; a text says why an operator has to tell it. */
type Answer = true | string | Overtaken;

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

/** Undefined if the member runs an earlier version. */
export async function fetchHandover(member: string, token: string): Promise<Handover | undefined> {
  const response = await get(member, `/handover?${askForHandover(token)}`);
  if (response.status === 404 || response.status === 401) return undefined;
  if (response.status === 403)
    throw new Error(`${member} refuses the token, which is wrong or has expired: run "pgmm token --join" there`);
  if (!response.ok) throw new Error(`${member} answers ${response.status}: ${(await response.text()).trim()}`);
  return unseal(token, (await response.json()) as SealedHandover);
}

export async function fetchInvitation(member: string, secret: string): Promise<Invitation> {
  const nonce = randomBytes(16).toString('hex');
  const response = await get(member, `/invitation?${askToJoin(secret, nonce)}`);
  if (response.status === 403) throw new Error(`${member} belongs to a cluster with another secret`);
  if (response.status === 404)
    throw new Error(`${member} runs an earlier version, which does not support this request`);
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
    const isAdded = (): Promise<Answer> => introduceTo(other, config, entry);
    const answer = await poll(`node ${other.id} admits this node`, isAdded, PATIENCE);
    if (answer instanceof Overtaken)
      // Behind the first node, one has this machine's entry already: its configuration is still needed.
      throw left.length === config.nodes.length - 1 ? answer : new Error(answer.message);
    print(
      answer === true ? `node ${other.id} knows this node` : `node ${other.id} must be configured manually: ${answer}`,
    );
    if (answer !== true) break;
    left.shift();
  }
  return left.map(({ id }) => id);
}

/** Throws what that node objects for now. */
async function introduceTo(other: NodeConfig, config: Config, entry: object): Promise<Answer> {
  const { node, cluster } = config;
  const { id } = other;
  const admin = adminOf(other);
  const invitation = await fetchInvitation(admin, cluster.secret).catch((error: unknown) => (error as Error).message);
  if (typeof invitation === 'string') return invitation;
  if ((invitation.node ?? id) !== id) return `${admin} belongs to another node`;
  const [known, own] = [invitation, config].map(({ nodes }) => nodes.find((one) => one.id === node)?.peer);
  if (isDeepStrictEqual(known, own)) return true;
  if (known !== undefined) return new Overtaken(`${known.host}:${known.port} has become node ${node} at node ${id}`);
  const [theirs, ours] = [invitation, config].map(({ nodes }) =>
    nodeNames(nodes.map((one) => one.id).filter((one) => one !== node)),
  );
  // With another list this node would never become a voter, and would hold up every later change.
  if (theirs !== ours) return new Overtaken(`node ${id} now has nodes ${theirs}, not ${ours}`);
  if (invitation.challenge === undefined) return 'its admin.join is "manual"';
  const url = `${admin}/nodes?${introduction(cluster.secret, invitation.challenge, entry)}`;
  const response = await fetch(url, { method: 'POST', signal: AbortSignal.timeout(TIMEOUT) });
  const words = (await response.text()).trim();
  if (response.status === NEEDS_OPERATOR) return words;
  if (!response.ok) throw new Error(words);
  return true;
}
