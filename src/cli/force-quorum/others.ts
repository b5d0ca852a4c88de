/** The checks that no other node should continue instead of this one. */
import type { StatusAnswer } from '../../admin/status.ts';
import { adminToken } from '../../admin/token.ts';
import { IdentityFile } from '../../cluster/identity/identity.ts';
import { allNodes, isFollower, type Config, type NodeConfig } from '../../config/schema.ts';
import { majorityOf, runningOthers } from '../quorum.ts';
import { adminOf, askStatus } from '../status/ask.ts';
import type { Salvage } from './survivor.ts';

export const hasCopiedLog = ({ dataDir }: Config): boolean => new IdentityFile(dataDir).current?.isCopy === true;

/** Whether this node and the running `voters` are a majority. One whose copied `data_dir` waits is not counted. */
export async function areMajority(config: Config, voters: Config['nodes']): Promise<boolean> {
  const running = voters.length + Number(!isFollower(config));
  if (running === config.nodes.length && config.referee === undefined) return true;
  const token = adminToken(config.cluster.secret);
  const answers = await Promise.allSettled(voters.map((other) => askStatus(adminOf(other), token)));
  const statuses = answers.flatMap((answer) => (answer.status === 'fulfilled' ? [answer.value] : []));
  const hasLeader = statuses.some(({ leader }) => leader !== null);
  if (hasLeader && isFollower(config)) return true;
  // A node whose admin port does not answer is counted, which is the safe assumption.
  if (statuses.length < voters.length || hasLeader) return running >= majorityOf(config);
  const copies = statuses.filter(({ node, unconfirmedCopies }) => unconfirmedCopies?.includes(node) === true);
  return running - copies.length - Number(!isFollower(config) && hasCopiedLog(config)) >= majorityOf(config);
}

/**
 * Returns an error message if another surviving node may have newer data than this node. The new cluster must start
 * from the node with the newest data, because all other nodes will copy from it.
 */
export async function checkOtherSurvivors(
  config: Config,
  voters: Config['nodes'],
  own: Salvage,
): Promise<string | undefined> {
  if (own.isUnconfirmed && allNodes(config).some(({ id, witness }) => id !== config.node && !witness))
    return (
      `node ${config.node} has lost its decision log, and may lack commits that it cannot list: run this command on ` +
      'a node whose log is intact, if there is one'
    );
  const members = voters.filter(({ witness }) => !witness);
  if (isFollower(config) && members.length > 0)
    return `node ${members[0].id} is running, and is not a follower: run this command there`;
  for (const other of [...members, ...(await runningOthers({ node: config.node, nodes: config.followers }))]) {
    const status = await askStatus(adminOf(other), adminToken(config.cluster.secret)).catch(
      (error: unknown) => error as Error,
    );
    if (status instanceof Error) return `node ${other.id} is running, but its admin port ${status.message}`;
    if (status.cluster !== config.cluster.name) return `node ${other.id} belongs to cluster "${status.cluster}" by now`;
    if (!hasNewerData(other, status, own)) continue;
    const first = other.follower && !isFollower(config) ? 'stop the proxies of the members, and ' : '';
    return `node ${other.id} has newer data: ${first}run this command there`;
  }
  return undefined;
}

function hasNewerData(
  { id, follower }: NodeConfig,
  { nodes, followers = [], log }: StatusAnswer,
  own: Salvage,
): boolean {
  const committed = [...nodes, ...followers].find((one) => one.id === id)?.committed ?? 0;
  // Only a member has prepared the commits of its longer log.
  return committed > own.committedThrough || (!follower && committed >= own.committed && log.last > own.lastIndex);
}
