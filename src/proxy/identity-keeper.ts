import { OUTDATED, type Refusal } from '../cluster/identity/identity.ts';
import type { NodeIdentity } from '../cluster/identity/node-identity.ts';
import type { ClusterNode } from '../cluster/node.ts';
import type { LocalReplica } from '../replication/local-replica.ts';
import type { LogIndex } from '../runtime/ids.ts';
import type { Logger } from '../runtime/log.ts';
import { lastIndexOf } from './parts.ts';
import type { Supervisor } from './supervisor.ts';
import type { Restored } from '../consensus/core/types.ts';
import type { Voter } from './voter.ts';

/** Records in the identity file what a running proxy learns about its decision log and its server. */
export class IdentityKeeper {
  /** The reason why the decision log on disk must not be used, if any. */
  readonly logRefusal: Refusal | undefined;
  readonly #identity: NodeIdentity;
  readonly #log: Logger;
  readonly #restart: Supervisor['restart'];

  constructor(
    disk: { identity: NodeIdentity; restored: Restored; isNew: boolean },
    log: Logger,
    restart: Supervisor['restart'],
  ) {
    this.#identity = disk.identity;
    this.#log = log;
    this.#restart = restart;
    this.logRefusal = disk.identity.logRefusal(lastIndexOf(disk.restored), disk.isNew);
  }

  /** Whether the decision log is known to belong to this node; see docs/internals/recovery.md. */
  get mayVote(): boolean {
    return this.#identity.mayVote && this.logRefusal === undefined;
  }

  get doubtsData(): boolean {
    return this.#identity.doubtsData;
  }

  /** Records that the server was rolled back, and restarts the proxy. */
  async onDataOutdated(): Promise<void> {
    await this.#settleData(false);
    this.#restart(OUTDATED);
  }

  /**
   * Handles a peer's report that this node's decision log was restored from an older copy. The proxy saves the report
   * and restarts, after which it refuses to use the log.
   */
  async onLogRegressed(had: LogIndex, reason: string): Promise<void> {
    try {
      const isFirstReport = await this.#identity.persistRegression(had);
      // No restart is needed if the proxy already refuses to use this log.
      if (isFirstReport && this.logRefusal === undefined) this.#restart(reason);
    } catch (error) {
      // Logging is enough: the peer reports the problem again at the next connection attempt.
      this.#log.error({ err: error }, 'could not record that the decision log was restored from an older copy');
    }
  }

  async #settleData(isCurrent: boolean): Promise<void> {
    await this.#identity.settleData(isCurrent).catch((error: unknown) => {
      this.#log.error({ err: error }, 'could not record whether PostgreSQL was rolled back');
    });
  }

  async persist(
    isCurrent: boolean,
    { raft, peerLogs }: Voter,
    node: ClusterNode,
    replica: LocalReplica,
  ): Promise<void> {
    if (isCurrent) await this.#settleData(true);
    const { stored } = node.core;
    await this.#identity
      .persistPositions(raft.status.deliveredIndex, stored, replica.flushed, peerLogs.records)
      .catch((error: unknown) => {
        this.#log.error({ err: error }, "could not record this node's position");
      });
  }
}
