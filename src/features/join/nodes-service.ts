import * as z from 'zod';
import { NeedsOperator } from '../../admin/needs-operator.ts';
import { formatNodeIds, type NodeList } from '../../cluster/core/node-list.ts';
import type { CommandService } from '../../cluster/links/command-channel.ts';
import { allNodes, isFollower, type Config } from '../../config/schema.ts';
import { nodeId, type NodeId } from '../../runtime/ids.ts';
import { operation } from '../comparison/verify/service.ts';

/** The service through which `pgmm nodes` uses a node (docs/internals/recovery.md). */
export const NODES_SERVICE = 'nodes';

export const ROLE_STATE = z.object({
  /** The role with which the proxy runs. */
  isFollower: z.boolean(),
  /** The IDs of all nodes in its configuration, and of the followers among them. */
  nodes: z.string(),
  followers: z.array(z.number()),
  isVoter: z.boolean(),
  /** Why the node cannot serve clients in its role. Maintenance and a drain do not count. */
  problem: z.string().nullable(),
});
export type RoleState = z.infer<typeof ROLE_STATE>;

/** Each method changes the file and reloads it, or rejects and leaves it unchanged. */
export interface NodesFile {
  setRole(node: NodeId, isFollower: boolean): Promise<void>;
  removeNode(node: NodeId): Promise<void>;
}

/** What a node with data needs to change its own role. */
export interface OwnRole {
  problem(): string | undefined;
  objectionToResigning(): string | undefined;
  /** Begins or continues the node's resignation. Returns what it waits for, or undefined if it is complete. */
  resign(): Promise<string | undefined>;
}

export interface NodesNode {
  readonly config: Config;
  readonly file: NodesFile;
  readonly list: Pick<NodeList, 'objection' | 'voters'>;
  /** Undefined on a witness. */
  readonly own: OwnRole | undefined;
}

const ID = z.number().int().transform(nodeId);
const ROLE = z.object({ id: ID, isFollower: z.boolean() });

/** The operations are part of the peer protocol. */
export class NodesService implements CommandService {
  readonly #node: NodesNode;

  readonly operations = {
    state: operation(z.null(), () => Promise.resolve(this.#state)),
    /** Returns why a node cannot take a role now, or null. */
    objection: operation(ROLE, (role) => Promise.resolve(this.#objection(role) ?? null)),
    /** Changes another node's role in the file. Returns why only the operator can do that, or null when it is done. */
    setRole: operation(ROLE, async (role) => {
      const { config, file } = this.#node;
      if (role.id === config.node) throw new Error('a node changes its own role only by a restart');
      return this.#hasRole(role) ? null : await this.#edit(() => file.setRole(role.id, role.isFollower));
    }),
    /** Removes a node from a follower's file. Returns the same as `setRole`. */
    remove: operation(ID, async (id) => {
      const { config, file } = this.#node;
      if (!isFollower(config)) return 'it is not a follower';
      return allNodes(config).some((one) => one.id === id) ? await this.#edit(() => file.removeNode(id)) : null;
    }),
    /** Returns what the resignation waits for, or null. It needs the drain for a restart, and ends with that. */
    resign: operation(z.null(), async () => {
      const { own } = this.#node;
      if (own === undefined) throw new Error('a witness cannot become a follower');
      return (await own.resign()) ?? null;
    }),
  };

  constructor(node: NodesNode) {
    this.#node = node;
  }

  async call(name: string, input?: unknown): Promise<unknown> {
    if (!Object.hasOwn(this.operations, name)) throw new Error(`unknown operation "${name}"`);
    return await this.operations[name as keyof NodesService['operations']](input as never);
  }

  close(): Promise<void> {
    return Promise.resolve();
  }

  get #state(): RoleState {
    const { config, list, own } = this.#node;
    return {
      isFollower: isFollower(config),
      nodes: formatNodeIds(allNodes(config).map(({ id }) => id)),
      followers: config.followers.map(({ id }) => id),
      isVoter: list.voters.includes(config.node),
      problem: own?.problem() ?? null,
    };
  }

  #hasRole(role: z.infer<typeof ROLE>): boolean {
    return allNodes(this.#node.config).some(({ id, follower }) => id === role.id && follower === role.isFollower);
  }

  #objection(role: z.infer<typeof ROLE>): string | undefined {
    const { config, list, own } = this.#node;
    if (this.#hasRole(role)) return undefined;
    return role.id === config.node ? own?.objectionToResigning() : list.objection(role.id, role.isFollower, true);
  }

  async #edit(change: () => Promise<void>): Promise<string | null> {
    if (this.#node.config.admin.join === 'manual') return 'its admin.join is "manual"';
    try {
      await change();
      return null;
    } catch (error) {
      if (error instanceof NeedsOperator) return error.message;
      throw error;
    }
  }
}
