/** `pgmm nodes promote` and `pgmm nodes demote`. docs/internals/recovery.md explains the order of the steps. */
import { formatNodeIds } from '../../cluster/core/node-list.ts';
import { loadConfig, parseConfig } from '../../config/load.ts';
import { allNodes, isFollower, isWitness, type Config } from '../../config/schema.ts';
import { NODES_SERVICE, ROLE_STATE, type RoleState } from '../../features/join/nodes-service.ts';
import { whyNoRoomForReaders } from '../../proxy/database-capacity.ts';
import { rewriteConfig, withRole } from '../../proxy/operations/config-file.ts';
import { otherNodes } from '../../proxy/parts.ts';
import { commandText } from '../../runtime/command-text.ts';
import { nodeId } from '../../runtime/ids.ts';
import { poll } from '../dev/poll.ts';
import { nextSteps } from '../join/steps.ts';
import { watchCopy } from '../join/watch.ts';
import type { Print } from '../progress.ts';
import { isUnreachable, RemoteNode } from '../restart/remote-node.ts';
import { askNode, othersAmong, REASON, tellFollowers, tellVoters, type FileChange } from './other-nodes.ts';
import { describeNodes, warnOfTwoVoters, type ChangeOptions } from './own-file.ts';
import { POLL_INTERVAL_MS, untilClear } from './waiting.ts';

export interface RoleOptions extends ChangeOptions {
  /** The limit for the drain and for the return, in milliseconds. */
  readonly timeout: number;
}

type Direction = 'promote' | 'demote';

/** Each step first looks at what is already done, so a repeated command continues. */
export async function changeOwnRole(direction: Direction, options: RoleOptions, print: Print): Promise<void> {
  const change = new RoleChange(direction, options, print);
  let outcome = 'nothing was changed';
  try {
    await change.check();
    if (options.dryRun === true) return;
    const other = commandText(`nodes ${direction === 'promote' ? 'demote' : 'promote'}`);
    outcome = `the change is unfinished: run this command again, or "${other}" to undo it`;
    await (direction === 'promote' ? change.promote() : change.demote());
  } catch (error) {
    throw new Error(`${(error as Error).message}\n${outcome}`, { cause: error });
  } finally {
    await change.close();
  }
}

class RoleChange {
  readonly #direction: Direction;
  readonly #options: RoleOptions;
  readonly #print: Print;
  readonly #config: Config;
  readonly #role: { readonly id: number; readonly isFollower: boolean };
  readonly #own: RemoteNode;
  /** The restart services of the voters and of this node, in the order in which `pgmm restart` opens them. */
  readonly #restarts: readonly RemoteNode[];
  #needsRestart = false;

  constructor(direction: Direction, options: RoleOptions, print: Print) {
    const config = loadConfig(options.config);
    this.#direction = direction;
    this.#options = options;
    this.#print = print;
    this.#config = config;
    this.#role = { id: config.node, isFollower: direction === 'demote' };
    this.#own = new RemoteNode(config, config.node, NODES_SERVICE);
    const ids = [config.node, ...othersAmong(config, config.nodes)].sort((a, b) => a - b);
    this.#restarts = ids.map((id) => new RemoteNode(config, id));
  }

  /** Checks everything that can be known beforehand, and prints the result. Changes nothing. */
  async check(): Promise<void> {
    const config = this.#config;
    const { id, isFollower: follows } = this.#role;
    if (isWitness(config)) throw new Error(`node ${id} is a witness: it has no data`);
    if (follows && otherNodes(config).length === 0) throw new Error(`node ${id} is the only member`);
    const polling = { timeoutMs: this.#wait, everyMs: POLL_INTERVAL_MS };
    this.#needsRestart = (await poll('the proxy answers', () => this.#state(), polling)).isFollower !== follows;
    await this.#excludeOtherCommands();
    if (this.#needsRestart) {
      const objection = (): Promise<string | null> =>
        follows ? this.#own.call('objection', this.#role).then((it) => REASON.parse(it)) : this.#objectionToPromotion();
      await untilClear(`node ${id} is ready to be ${this.#direction}d`, objection, this.#wait, this.#print);
      await this.#ownRestart.call('check', ['proxy']);
    }
    const text = this.#newText;
    const next = text === undefined ? config : parseConfig(text, this.#options.config);
    this.#print(
      `the cluster ${this.#options.dryRun === true ? 'would continue' : 'continues'} with ${describeNodes(next)}`,
    );
    if (this.#needsRestart) warnOfTwoVoters(next, this.#print);
  }

  /** The voters must know the new role first, or they would grant this node neither its voting right nor admission. */
  async promote(): Promise<void> {
    const step = await tellVoters(this.#config, this.#fileChange, this.#wait, this.#print);
    if (step !== undefined) {
      this.#print(nextSteps([step, `here: ${commandText('nodes promote')}`]));
      return;
    }
    await tellFollowers(this.#config, this.#fileChange, this.#print);
    await this.#changeProxy();
    await this.#untilState(({ problem, isVoter }) => problem ?? (isVoter ? null : 'it is not a voter yet'));
    await watchCopy(loadConfig(this.#options.config), this.#print);
  }

  /** The voters learn the new role last, because they accept it only of a node that no longer runs as a member. */
  async demote(): Promise<void> {
    await this.#changeProxy();
    const step = await tellVoters(this.#config, this.#fileChange, this.#wait, this.#print);
    await tellFollowers(this.#config, this.#fileChange, this.#print);
    if (step !== undefined) {
      this.#print(nextSteps([step, `here: ${commandText('nodes demote')}`]));
      return;
    }
    await this.#untilState(({ problem }) => problem);
    await watchCopy(loadConfig(this.#options.config), this.#print);
  }

  /** Ends a drain and a resignation in progress. */
  async close(): Promise<void> {
    await Promise.all([this.#own, ...this.#restarts].map((node) => node.close()));
  }

  get #wait(): number {
    return this.#options.wait * 1000;
  }

  get #ownRestart(): RemoteNode {
    return this.#restarts.find(({ id }) => id === this.#config.node)!;
  }

  get #fileChange(): FileChange {
    return { operation: 'setRole', input: this.#role, words: `nodes ${this.#direction} ${this.#role.id}` };
  }

  /** Undefined if the file has the new role. It need not be writable then. */
  get #newText(): string | undefined {
    const { id, isFollower: follows } = this.#role;
    return isFollower(this.#config) === follows ? undefined : withRole(this.#options.config, id, follows);
  }

  async #state(): Promise<RoleState> {
    return ROLE_STATE.parse(await this.#own.call('state'));
  }

  /** A node lets one command have its restart service open. */
  async #excludeOtherCommands(): Promise<void> {
    for (const node of this.#restarts)
      await node.state().catch((error: unknown) => {
        if (!isUnreachable(error)) throw error;
      });
  }

  async #objectionToPromotion(): Promise<string | null> {
    const config = this.#config;
    const { problem } = await this.#state();
    if (problem !== null) return `node ${config.node} does not follow the cluster: ${problem}`;
    const followersOf = (ids: readonly number[]): string =>
      formatNodeIds(ids.filter((id) => id !== config.node).map(nodeId));
    const nodes = formatNodeIds(allNodes(config).map(({ id }) => id));
    const followers = followersOf(config.followers.map(({ id }) => id));
    for (const id of othersAmong(config, config.nodes)) {
      const theirs = ROLE_STATE.parse(await askNode(config, id, 'state'));
      // A follower's file can be outdated. As the leader, this node would send nothing to a node that it lacks.
      if (theirs.nodes !== nodes || followersOf(theirs.followers) !== followers)
        return `"nodes" in ${this.#options.config} differs from that of node ${id}`;
      const objection = REASON.parse(await askNode(config, id, 'objection', this.#role));
      if (objection !== null) return objection;
    }
    return (await whyNoRoomForReaders(config, 0)) ?? null;
  }

  /** Changes this node's file, and restarts the proxy with it. */
  async #changeProxy(): Promise<void> {
    const { id, isFollower: follows } = this.#role;
    const { config: file, timeout } = this.#options;
    const restart = this.#ownRestart;
    if (this.#needsRestart) {
      this.#print(`draining the clients of node ${id}`);
      await restart.call('drain');
      await untilClear('the drain ends', async () => (await restart.state()).awaited, timeout, this.#print);
    }
    if (this.#needsRestart && follows) {
      const resign = async (): Promise<string | null> => REASON.parse(await this.#own.call('resign'));
      await untilClear(`node ${id} gives up its vote`, resign, timeout, this.#print);
      this.#print(`node ${id} is neither a member nor a voter`);
    }
    const text = this.#newText;
    if (text !== undefined) await rewriteConfig(file, text);
    if (!this.#needsRestart) return;
    // No majority depends on this node now.
    await restart.call('restart', { parts: ['proxy'], force: true });
    this.#print('restarting the proxy');
    await this.#untilState(() => null);
  }

  /** Waits until the proxy runs with the new role, and `obstacleOf` returns null. */
  #untilState(obstacleOf: (state: RoleState) => string | null): Promise<void> {
    const { id, isFollower: follows } = this.#role;
    const obstacle = async (): Promise<string | null> => {
      const state = await this.#state().catch((error: unknown) => {
        if (!isUnreachable(error)) throw error;
      });
      return state?.isFollower === follows ? obstacleOf(state) : 'the proxy has not started yet';
    };
    return untilClear(`node ${id} returns`, obstacle, this.#options.timeout, this.#print);
  }
}
