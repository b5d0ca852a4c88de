import { existsSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import * as z from 'zod';
import type { ClusterStatus } from '../../admin/status.ts';
import { otherVotes } from '../../admin/votes.ts';
import type { CommandService } from '../../cluster/links/command-channel.ts';
import type { CommandLinks } from '../../cluster/links/command-links.ts';
import { isFollower, isWitness, type Config } from '../../config/schema.ts';
import { replaceDurably } from '../../runtime/durable-file.ts';
import { plural } from '../../runtime/plural.ts';
import { operation } from '../comparison/verify/service.ts';
import { PART, RESTART_SERVICE, type NodeState, type Part } from './protocol.ts';
import { prepareServerRestart, serverStart } from './server.ts';

/**
 * The file in `data_dir` that names the starts of the parts at the time of the last plan. A part is due while its start
 * is among them, so any later start counts, and no clock is compared with another.
 */
const PLAN_FILE = 'restart-plan';

/** The process in which a proxy or witness runs. */
export interface Restartable {
  /** A text that changes whenever the program starts and reads its configuration. */
  readonly start: string;
  /** Why the last restart of PostgreSQL has failed. */
  readonly failure: string | null;
  /** Throws if the program would not start again. */
  check(): void;
  /** Stops the proxy, calls `meanwhile`, and starts the program again. */
  restart(meanwhile?: () => Promise<void>): void;
}

export interface RestartNode {
  readonly config: Config;
  readonly program: Restartable;
  readonly status: () => ClusterStatus;
  /** A witness has no clients. */
  readonly clients?: {
    drain(isWanted: boolean): void;
    whyNotReady(): string | undefined;
  };
}

/** Lets `pgmm restart` use this node. Only one command can have the service open, which excludes all others. */
export function serveRestarts(links: CommandLinks, node: RestartNode): void {
  let isOpen = false;
  links.register(RESTART_SERVICE, () => {
    if (isOpen) throw new Error('another "pgmm restart" is in progress');
    isOpen = true;
    return new RestartService(node, () => (isOpen = false));
  });
}

/** The steps of `pgmm restart` on one node. They are part of the peer protocol. */
class RestartService implements CommandService {
  readonly #node: RestartNode;
  readonly #release: () => void;
  #phase: 'open' | 'restarting' | 'closed' = 'open';

  readonly operations = {
    state: operation(z.null(), () => this.#state()),
    /** Throws if the parts cannot be restarted. */
    check: operation(z.array(PART), (parts) => this.#prepare(parts).then(() => null)),
    /** Makes the parts due. */
    plan: operation(z.array(PART), async (parts) => {
      const starts = await Promise.all(parts.map((part) => this.#startOf(part)));
      await replaceDurably(this.#planFile, starts.join('\n'));
      return null;
    }),
    /** Begins a drain, which ends when the command disconnects. */
    drain: operation(z.null(), () => {
      this.#node.clients?.drain(true);
      return Promise.resolve(null);
    }),
    restart: operation(z.object({ parts: z.array(PART), force: z.boolean() }), async ({ parts, force }) => {
      const restartServer = await this.#prepare(parts);
      if (this.#phase !== 'open') throw new Error('the command has disconnected');
      const status = this.#node.status();
      if (status.drain === null) throw new Error('its drain has ended, because the connection to it was lost');
      // Another node may have failed during the drain.
      const shortfall = force ? null : this.#shortfall(status);
      if (shortfall !== null) throw new Error(shortfall);
      this.#phase = 'restarting';
      // The reply is sent first.
      setImmediate(() => this.#node.program.restart(restartServer));
      return null;
    }),
  };

  constructor(node: RestartNode, release: () => void) {
    this.#node = node;
    this.#release = release;
  }

  async call(name: string, input?: unknown): Promise<unknown> {
    if (!Object.hasOwn(this.operations, name)) throw new Error(`unknown operation "${name}"`);
    if (this.#phase !== 'open') throw new Error('its proxy is stopping');
    return await this.operations[name as keyof RestartService['operations']](input as never);
  }

  close(): Promise<void> {
    if (this.#phase === 'open') {
      this.#phase = 'closed';
      this.#release();
      this.#node.clients?.drain(false);
    }
    return Promise.resolve();
  }

  get #planFile(): string {
    return join(this.#node.config.dataDir, PLAN_FILE);
  }

  async #startOf(part: Part): Promise<string> {
    const { config, program } = this.#node;
    return `${part} ${part === 'proxy' ? program.start : await serverStart(config)}`;
  }

  async #prepare(parts: readonly Part[]): Promise<(() => Promise<void>) | undefined> {
    this.#node.program.check();
    return parts.includes('postgres') ? await prepareServerRestart(this.#node.config) : undefined;
  }

  async #state(): Promise<NodeState> {
    const { config, program, clients } = this.#node;
    const planned = existsSync(this.#planFile) ? readFileSync(this.#planFile, 'utf8').split('\n') : [];
    const due: Part[] = [];
    const problems: string[] = [];
    for (const part of isWitness(config) ? (['proxy'] as const) : PART.options)
      try {
        if (planned.includes(await this.#startOf(part))) due.push(part);
      } catch (error) {
        problems.push(`its PostgreSQL does not answer: ${(error as Error).message}`);
      }
    const status = this.#node.status();
    const unfit = clients?.whyNotReady() ?? status.voiceless ?? (status.leader === null ? 'it has no leader' : null);
    return {
      isLeader: status.role === 'leader',
      due,
      problems: problems.length === 0 && unfit !== null ? [unfit] : problems,
      shortfall: this.#shortfall(status),
      awaited: awaitedBy(status),
      failure: program.failure,
      noticeDelay: clients === undefined ? 0 : config.session.drainDelay,
    };
  }

  #shortfall(status: ClusterStatus): string | null {
    if (isFollower(this.#node.config)) return null;
    const { votes, missing } = otherVotes(status);
    const voters = 1 + votes + missing.length;
    const majority = Math.floor(voters / 2) + 1;
    if (voters === 1 || votes >= majority) return null;
    const fix = missing.length === 0 ? 'add a third node' : `bring ${missing.join(' and ')} back`;
    return `without it the cluster has ${votes} of the ${majority} votes that a quorum needs: ${fix} first`;
  }
}

function awaitedBy({ drain, clients }: ClusterStatus): string | null {
  if (drain?.phase === 'announcing') return 'load balancers to notice the drain';
  if (drain === null || clients === 0) return null;
  const left = plural(clients, 'client');
  return drain?.phase === 'waiting' ? `${left} to disconnect` : `the transactions of ${left} to end`;
}
