import pTimeout from 'p-timeout';
import { CommandError, UNREACHABLE, type CommandService } from '../../cluster/links/command-channel.ts';
import type { Config } from '../../config/schema.ts';
import { NODE_STATE, RESTART_SERVICE, type NodeState } from '../../features/restart/protocol.ts';
import { openNodeService, openPeerService } from '../node-service.ts';

/** A proxy keeps its link alive even while its PostgreSQL hangs. */
const REPLY_TIMEOUT_MS = 30_000;

/** A service of a node. The link is not relayed, so that it outlasts the restart of the local proxy. */
export class RemoteNode {
  readonly id: number;
  readonly #config: Config;
  readonly #name: string;
  #service: CommandService | undefined;

  constructor(config: Config, id: number, service = RESTART_SERVICE) {
    this.#config = config;
    this.#name = service;
    this.id = id;
  }

  /** Runs an operation. After a lost link, the next call connects again. */
  async call(operation: string, input: unknown = null): Promise<unknown> {
    const open = this.id === this.#config.node ? openNodeService : openPeerService;
    this.#service ??= await open(this.#config, this.id, this.#name);
    try {
      const message = new CommandError(UNREACHABLE, `no reply within ${REPLY_TIMEOUT_MS / 1000} s`);
      return await pTimeout(this.#service.call(operation, input), { milliseconds: REPLY_TIMEOUT_MS, message });
    } catch (error) {
      if (isUnreachable(error)) await this.close();
      throw error;
    }
  }

  async state(): Promise<NodeState> {
    return NODE_STATE.parse(await this.call('state'));
  }

  async close(): Promise<void> {
    await this.#service?.close();
    this.#service = undefined;
  }
}

export const isUnreachable = (error: unknown): boolean => error instanceof CommandError && error.code === UNREACHABLE;
