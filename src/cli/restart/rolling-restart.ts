import { setTimeout as sleep } from 'node:timers/promises';
import { CommandError } from '../../cluster/links/command-channel.ts';
import { allNodes, isWitness, type Config } from '../../config/schema.ts';
import type { NodeState, Part } from '../../features/restart/protocol.ts';
import { timeLeft, type Print } from '../progress.ts';
import { isUnreachable, RemoteNode } from './remote-node.ts';

export interface RestartOptions {
  /** The nodes to restart. */
  readonly nodes: readonly number[];
  /** Those of `nodes` that are left out if they cannot be restarted. */
  readonly optional?: readonly number[];
  readonly proxyOnly: boolean;
  readonly resume: boolean;
  readonly force: boolean;
  /** The limit for each drain and each return, in milliseconds. */
  readonly timeout: number;
}

interface Step {
  readonly node: RemoteNode;
  readonly parts: readonly Part[];
  readonly state: NodeState;
}

const POLL_INTERVAL_MS = 500;
/** A node can report itself ready before its peers have noticed its return. */
const QUORUM_GRACE_MS = 10_000;

/** Restarts nodes one at a time (docs/internals/restart.md). */
export class RollingRestart {
  readonly #config: Config;
  readonly #options: RestartOptions;
  readonly #print: Print;
  #all: readonly RemoteNode[];
  #steps: readonly Step[] = [];

  constructor(config: Config, options: RestartOptions, print: Print) {
    this.#config = config;
    this.#options = options;
    this.#print = print;
    // All commands open the nodes in the same order, so that one of them gets all.
    this.#all = allNodes(config)
      .map(({ id }) => new RemoteNode(config, id))
      .sort((a, b) => a.id - b.id);
  }

  /** Checks everything that can be known beforehand, and prints the order. Changes nothing. */
  async prepare(): Promise<void> {
    await this.#excludeOtherCommands();
    const steps: Step[] = [];
    for (const node of this.#all.filter(({ id }) => this.#options.nodes.includes(id)))
      try {
        steps.push(await about(node, () => this.#examine(node)));
      } catch (error) {
        if (!this.#isOptional(node)) throw error;
        this.#print(`${(error as Error).message}\nnode ${node.id} is a follower, and is left out`);
        this.#all = this.#all.filter((one) => one !== node);
        await node.close();
      }
    // A node that cannot write goes first, because the others may need its vote. The leader goes last, so that the
    // leadership moves only once. Only the followers come later, so that none can delay a voter.
    const isFollower = ({ node }: Step): number => Number(this.#config.followers.some(({ id }) => id === node.id));
    const rank = ({ parts, state }: Step): number =>
      parts.length === 0 ? 0 : state.problems.length > 0 ? 1 : 2 + Number(state.isLeader);
    this.#steps = steps.sort((a, b) => isFollower(a) - isFollower(b) || rank(a) - rank(b));
    const due = this.#due;
    if (due.length > 0 && !this.#options.resume) await about(due[0].node, () => this.#untilQuorum(due[0].node));
    if (due.length === 0) this.#print('no node is left to restart');
    else this.#print(`order: ${due.map(({ node, parts }) => `node ${node.id} (${describe(parts)})`).join(', ')}`);
  }

  /** Records on each node what is due there, so that a command on any node can resume. */
  async plan(): Promise<void> {
    for (const { node, parts } of this.#steps) await about(node, () => node.call('plan', parts));
  }

  async run(): Promise<void> {
    const due = this.#due;
    for (const step of this.#steps) {
      const { node, parts } = step;
      if (parts.length > 0) {
        await this.#excludeOtherCommands();
        this.#print(`node ${node.id}: ${due.indexOf(step) + 1} of ${due.length}`);
        await about(node, () => this.#restart(node, parts));
      }
      await about(node, () => this.#untilBack(node));
      if (step !== this.#steps.at(-1) && due.length > 0 && step.state.noticeDelay > 0) {
        // If the next node were drained at once, a load balancer could be left without any node.
        this.#print(
          `node ${node.id}: waiting for load balancers to notice it${timeLeft(step.state.noticeDelay / 1000)}`,
        );
        await sleep(step.state.noticeDelay);
      }
    }
    if (due.length > 0) this.#print(`restarted node ${due.map(({ node }) => node.id).join(', ')}`);
  }

  /** Ends a drain in progress, and lets other commands use the nodes. */
  async close(): Promise<void> {
    await Promise.all(this.#all.map((node) => node.close()));
  }

  #isOptional({ id }: RemoteNode): boolean {
    return this.#options.optional?.includes(id) === true;
  }

  get #due(): Step[] {
    return this.#steps.filter(({ parts }) => parts.length > 0);
  }

  /** Opens every node that answers. A node restarts only if a majority answers, so two commands cannot both go on. */
  async #excludeOtherCommands(): Promise<void> {
    for (const node of this.#all)
      await about(node, () =>
        node.state().catch((error: unknown) => {
          if (!isUnreachable(error)) throw error;
        }),
      );
  }

  async #examine(node: RemoteNode): Promise<Step> {
    const { resume, proxyOnly } = this.#options;
    const isAwaited = resume && !this.#isOptional(node);
    const state = isAwaited ? await this.#until(node, 'does not answer', () => null) : await node.state();
    const hasServer = !proxyOnly && !isWitness({ ...this.#config, node: node.id as Config['node'] });
    const parts: Part[] = resume ? state.due : hasServer ? ['postgres', 'proxy'] : ['proxy'];
    if (parts.length > 0) await node.call('check', parts);
    return { node, parts, state };
  }

  async #restart(node: RemoteNode, parts: readonly Part[]): Promise<void> {
    await this.#untilQuorum(node);
    await node.call('drain');
    await this.#until(node, 'was not drained', ({ awaited }) => awaited && `waiting for ${awaited}`);
    await node.call('restart', { parts, force: this.#options.force });
    this.#print(`node ${node.id}: restarting ${describe(parts)}`);
  }

  async #untilQuorum(node: RemoteNode): Promise<void> {
    if (this.#options.force) return;
    const deadline = performance.now() + QUORUM_GRACE_MS;
    for (;;) {
      const { shortfall } = await node.state();
      if (shortfall === null) return;
      if (performance.now() > deadline) throw new Error(`${shortfall}, or use --force to let writes stop`);
      await sleep(POLL_INTERVAL_MS);
    }
  }

  async #untilBack(node: RemoteNode): Promise<void> {
    await this.#until(node, 'has not returned', ({ due, problems, failure }) => {
      if (failure !== null) throw new Error(`could not restart PostgreSQL: ${failure}`);
      if (problems.length > 0) return `not ready: ${problems.join('; ')}`;
      return due.length > 0 ? `waiting for the restart of ${describe(due)}` : null;
    });
    this.#print(`node ${node.id}: ready`);
  }

  /** Polls a node, and prints each new obstacle, until there is none. */
  async #until(node: RemoteNode, failure: string, obstacleOf: (state: NodeState) => string | null): Promise<NodeState> {
    const { timeout } = this.#options;
    const deadline = performance.now() + timeout;
    let printed: string | undefined;
    for (;;) {
      const state = await node.state().catch((error: unknown) => {
        if (error instanceof CommandError) return error;
        throw error;
      });
      const obstacle = state instanceof Error ? 'waiting for its proxy' : obstacleOf(state);
      if (obstacle === null) return state as NodeState;
      if (performance.now() > deadline)
        throw new Error(`${failure} within ${timeout / 1000} s: ${state instanceof Error ? state.message : obstacle}`);
      if (obstacle !== printed) this.#print(`node ${node.id}: ${(printed = obstacle)}`);
      await sleep(POLL_INTERVAL_MS);
    }
  }
}

const describe = (parts: readonly Part[]): string =>
  parts.includes('postgres') ? 'PostgreSQL and the proxy' : 'the proxy';

/** Names the node in any error of `work`. */
async function about<Result>({ id }: RemoteNode, work: () => Promise<Result>): Promise<Result> {
  try {
    return await work();
  } catch (error) {
    throw new Error(`node ${id}: ${(error as Error).message}`, { cause: error });
  }
}
