import type { Gid } from '../../runtime/ids.ts';
import type { Decisions } from './decisions.ts';
import type { LockAgent } from './lock-agent.ts';
import type { Membership } from './membership.ts';
import type { NodeContext } from './node-context.ts';
import type { Origin } from './origin.ts';
import type { PeerTransactions } from './peer-transactions.ts';
import type { NodeEvent } from './types.ts';

interface Parts {
  readonly membership: Pick<
    Membership,
    'state' | 'isRecovering' | 'isLeaving' | 'endEpoch' | 'beginRecovery' | 'endRecovery'
  >;
  readonly origin: Pick<Origin, 'step'>;
  readonly peers: Pick<PeerTransactions, 'step'>;
  readonly decisions: Pick<Decisions, 'repeatPending' | 'onRead'>;
  readonly locks: Pick<LockAgent, 'left'>;
}

/** Moves the node into the state `recovering`, and out of it after reconciling PostgreSQL's state with the log. */
export class Recovery {
  readonly #node: NodeContext;
  readonly #parts: Parts;
  /** The prepared transactions found in PostgreSQL, kept while the recovery waits for missing log entries. */
  #found: ReadonlyMap<Gid, string> | undefined;
  /** The unprepared transactions whose sessions ended during the scan of PostgreSQL. The scan may still list them. */
  readonly #lostMeanwhile = new Set<Gid>();
  /**
   * The local transactions that clients prepared during the scan of PostgreSQL, with their databases. The scan may have
   * missed them.
   */
  readonly #clientPreparedMeanwhile = new Map<Gid, string>();
  #areMembersOutdated = false;

  constructor(node: NodeContext, parts: Parts) {
    this.#node = node;
    this.#parts = parts;
  }

  /**
   * True from the installation of a Raft snapshot until the coordinator receives the new list of members. With the old
   * list, the coordinator could answer a client before every member has committed.
   */
  get areMembersOutdated(): boolean {
    return this.#areMembersOutdated;
  }

  // ---- starting a recovery

  /** Starts a recovery, because the node must scan PostgreSQL again before it asks for a new admission. */
  onEpochEnded(): void {
    const { membership, peers } = this.#parts;
    membership.endEpoch();
    if (membership.isRecovering) return;
    membership.beginRecovery();
    peers.step({ type: 'left' });
    if (!membership.isLeaving) this.#node.emit({ type: 'recover' });
  }

  /**
   * Starts a recovery after a Raft snapshot was installed. The coordinator and the participant are updated later, when
   * this node has fetched the COMMIT entries that the snapshot replaced.
   */
  onSnapshot(): void {
    this.#areMembersOutdated = true;
    this.onEpochEnded();
  }

  onPostgresDown(): void {
    const { membership, peers, locks } = this.#parts;
    this.#found = undefined;
    if (membership.isRecovering) return;
    membership.beginRecovery();
    locks.left('its PostgreSQL is not available');
    peers.step({ type: 'left' });
  }

  /** The coordinator has found that PostgreSQL may lack one of this node's decided transactions. */
  onTransactionMissing(): void {
    if (this.#parts.membership.isRecovering) return;
    this.onPostgresDown();
    this.#node.emit({ type: 'recover' });
  }

  // ---- changes during a recovery

  onSessionLost(gid: Gid): void {
    if (this.#parts.membership.isRecovering) this.#lostMeanwhile.add(gid);
  }

  onClientPrepared(gid: Gid, database: string): void {
    if (this.#parts.membership.isRecovering) this.#clientPreparedMeanwhile.set(gid, database);
  }

  /**
   * Called after a Raft snapshot, which may have widened the gap in the log. If a recovery is already waiting for the
   * missing entries, it requests them again for the new gap.
   */
  onGapChanged(): void {
    if (this.#found !== undefined) this.#reconcile(this.#found);
  }

  // ---- finishing a recovery

  onPostgresUp({ committed, progress, prepared }: Extract<NodeEvent, { type: 'postgres-up' }>): void {
    const { membership } = this.#parts;
    if (!membership.isRecovering) throw new Error(`PostgreSQL came up while ${membership.state}`);
    this.#node.log.queue.recovered(committed, progress);
    this.#reconcile(prepared);
  }

  onGapFilled({ from, to, entries }: Extract<NodeEvent, { type: 'gap-filled' }>): void {
    const { queue } = this.#node.log;
    if (this.#found === undefined || from !== queue.lastPostgresCommit || to !== queue.gapEnd) return;
    queue.fill(entries);
    this.#reconcile(this.#found);
  }

  /**
   * Compares the prepared transactions with the log. If needed log entries are missing because a Raft snapshot has
   * replaced them, requests those entries first.
   */
  #reconcile(found: ReadonlyMap<Gid, string>): void {
    const { membership, origin, peers, decisions } = this.#parts;
    const prepared = new Map(
      [...found, ...this.#clientPreparedMeanwhile].filter(([gid]) => !this.#lostMeanwhile.has(gid)),
    );
    this.#found = prepared;
    const { log } = this.#node;
    if (log.hasGap) return this.#node.emit({ type: 'gap', from: log.queue.lastPostgresCommit, to: log.queue.gapEnd });
    this.#lostMeanwhile.clear();
    this.#clientPreparedMeanwhile.clear();
    this.#found = undefined;
    membership.endRecovery();
    peers.step({ type: 'recovered', prepared });
    origin.step({ type: 'recovered', prepared: new Set(prepared.keys()) });
    decisions.repeatPending();
    origin.step({ type: 'members', members: log.state.members });
    this.#areMembersOutdated = false;
    decisions.onRead();
  }
}
