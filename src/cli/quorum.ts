import { setTimeout as sleep } from 'node:timers/promises';
import { Option } from 'commander';
import { otherVotes } from '../admin/votes.ts';
import { isFollower, type Config, type NodeConfig } from '../config/schema.ts';
import { commandText } from '../runtime/command-text.ts';
import { lockHolder } from '../runtime/directory-lock.ts';
import { whyUnreachable } from './check/machine.ts';
import { tryAskOwnStatus } from './status/ask.ts';

export interface ForceOptions {
  readonly force?: true;
}

export const forceOption = (): Option => new Option('--force', 'continue even if the other nodes are not a quorum');

export const majorityOf = ({ nodes, referee }: Config): number =>
  Math.floor((nodes.length + Number(referee !== undefined)) / 2) + 1;

/** The other nodes and witnesses whose peer ports accept connections. */
export async function runningOthers({ node, nodes }: Pick<Config, 'node' | 'nodes'>): Promise<NodeConfig[]> {
  const others = nodes.filter(({ id }) => id !== node);
  const problems = await Promise.all(others.map(({ peer }) => whyUnreachable(peer)));
  return others.filter((_, at) => problems[at] === undefined);
}

/**
 * How long to wait for absent voters before reporting that the quorum would be lost. A peer that has just restarted can
 * report itself ready before this node has noticed its return.
 */
const PEER_RETURN_GRACE_MS = 5000;
const POLL_INTERVAL_MS = 200;

/**
 * Throws if stopping this node's running proxy would leave the cluster without a quorum. By default, the lock file
 * determines `isRunning`.
 */
export async function refuseToBreakQuorum(config: Config, { force }: ForceOptions, isRunning?: boolean): Promise<void> {
  if (force === true || config.nodes.length === 1 || isFollower(config)) return;
  if (!(isRunning ?? lockHolder(config.dataDir) !== undefined)) return;
  const deadline = performance.now() + PEER_RETURN_GRACE_MS;
  for (;;) {
    const status = await tryAskOwnStatus(config);
    // Without a leader, there is no quorum to lose.
    if (status === undefined || status.leader === null) return;
    const { votes, missing } = otherVotes(status);
    if (votes >= majorityOf(config)) return;
    if (missing.length === 0 || performance.now() >= deadline) {
      const fix = missing.length === 0 ? 'add a third node' : `bring ${missing.join(' and ')} back`;
      throw new Error(`${shortfall(config, votes)}, so all writes would stop with it: ${fix} first, or use --force`);
    }
    await sleep(POLL_INTERVAL_MS);
  }
}

/** Throws if other nodes are running but have no quorum without this node. Used while the local proxy is stopped. */
export async function refuseToAbandonQuorum(config: Config, { force }: ForceOptions): Promise<void> {
  if (force === true || isFollower(config)) return;
  const running = (await runningOthers(config)).length;
  const votes = running + Number(config.referee !== undefined);
  if (running === 0 || votes >= majorityOf(config)) return;
  throw new Error(
    `${shortfall(config, votes)}: start the missing nodes, run "${commandText('force-quorum')}" on the survivor if ` +
      'they are lost permanently, or use --force',
  );
}

const shortfall = (config: Config, votes: number): string =>
  `without node ${config.node} the cluster has ${votes} of the ${majorityOf(config)} votes that a quorum needs`;
