import type { LogState, Votes } from '../../commit/core/log-state.ts';
import { hasHolderAmong, holdersAway } from '../../commit/core/client-prepared.ts';
import { PROTOCOL_VERSION, SINCE_0_11 } from '../../commit/core/protocol-version.ts';
import type { LogCommand, Rejection, SettingValues } from '../../commit/core/types.ts';
import { parseGid } from '../../commit/gid.ts';
import type { Epoch, Gid, LogIndex, NodeId } from '../../runtime/ids.ts';
import type { Heartbeat } from '../messages.ts';
import { silentFor } from './exclusion-causes.ts';

/** A node that lags by more log entries than this is not admitted, because all commits would wait for it. */
export const MAX_ADMISSION_LAG = 32;

/**
 * How long sessions may keep their advisory locks after their node last confirmed its membership, as a multiple of
 * `heartbeat.timeout`.
 */
export const ADVISORY_LOCK_VALIDITY = 2;
/**
 * How long the leader waits before it frees the advisory locks of an ended epoch, as a multiple of `heartbeat.timeout`.
 * The margin over `ADVISORY_LOCK_VALIDITY` allows for clock rates that differ by less than 50%.
 */
const FREE_LOCKS_AFTER = 3;

export interface LeaderSettings {
  readonly self: NodeId;
  /** Every node that reads the log: those with data, and witnesses. */
  readonly voters: readonly NodeId[];
  /** Overrides this node's protocol version, so that tests can simulate the last release. */
  readonly version?: number;
  readonly heartbeatTimeout: number;
  /** No EXCLUDE may leave fewer members than this. */
  readonly minimumMembers: number;
}

/**
 * The work that only the leader does: validating proposals against its whole log, committed or not, and excluding
 * silent members. An instance is created when the leader's initial no-op entry is committed, and lasts until its term
 * ends. At its creation the log has no uncommitted entries, so the applied entries are the whole log.
 */
export class LeaderDuties {
  readonly term: number;
  readonly #settings: LeaderSettings;
  readonly #overlay: LogState;
  /** The epoch and attempt number of each node's latest proposal, tracked separately for commits and advisory locks. */
  readonly #proposed: Map<string, { readonly epoch: Epoch; readonly attempt: number }>;
  /** The monotonic time at which each member last reported a working server and its current epoch. */
  readonly #lastHealthyAt: Map<NodeId, number>;
  /** The last epoch in which each node has reported that it is a member. */
  readonly #confirmed: Map<NodeId, Epoch>;
  /** The protocol version that each node has reported during this term. */
  readonly #versions: Map<NodeId, number>;
  #startedAt: number;
  /** When this leader last checked for silent members. */
  #checkedAt: number;
  /** For each ended epoch that still holds advisory locks, the time at which this leader first noticed its end. */
  readonly #orphanedAt = new Map<string, number>();

  /** When Raft refuses an entry, this object is rebuilt within the same term. `former` is then the old instance. */
  constructor(settings: LeaderSettings, term: number, applied: LogState, now: number, former?: LeaderDuties) {
    this.#settings = settings;
    this.term = term;
    this.#overlay = applied.clone();
    this.#startedAt = former === undefined ? now : former.#startedAt;
    this.#checkedAt = former === undefined ? now : former.#checkedAt;
    this.#proposed = former === undefined ? new Map<string, never>() : former.#proposed;
    this.#lastHealthyAt = former === undefined ? new Map<NodeId, number>() : former.#lastHealthyAt;
    this.#confirmed = former === undefined ? new Map<NodeId, Epoch>() : former.#confirmed;
    this.#versions =
      former === undefined ? new Map([[settings.self, settings.version ?? PROTOCOL_VERSION]]) : former.#versions;
  }

  /** Returns the reason why the command must not be appended, or undefined if it is valid. */
  check(command: LogCommand, votes: Votes, asOf: LogIndex): Rejection | undefined {
    if (command.type === 'admit' && this.#overlay.index - asOf > MAX_ADMISSION_LAG) return { type: 'behind' };
    const rejection = this.#overlay.check(command, votes, asOf, this.#settings.minimumMembers);
    return rejection ?? (command.type === 'commit' ? this.#checkHolders(command.gid) : undefined);
  }

  /**
   * Validates the COMMIT of a client-prepared transaction, which carries no votes. At least one member must still have
   * the transaction prepared. A member counts only after it has reported its current epoch to this leader. Its ADMIT
   * entry is not proof enough: a delayed request can admit a node whose data has since been replaced, and such a node
   * never reports that epoch.
   */
  #checkHolders(gid: Gid): Rejection | undefined {
    const clientPrepared = this.#overlay.clientPrepared.get(gid);
    if (clientPrepared === undefined) return undefined;
    const confirmed = [...this.#overlay.members].filter(([node, epoch]) => this.#confirmed.get(node) === epoch);
    return hasHolderAmong(clientPrepared, new Map(confirmed)) ? undefined : holdersAway(clientPrepared);
  }

  /**
   * Whether the leader has already received this or a later proposal from the same proposer. Proposals can be reordered
   * when a connection is replaced. A proposer treats the rejection of its latest proposal as final, so an earlier
   * proposal must have no effect afterwards.
   */
  isSuperseded(command: LogCommand): boolean {
    const isLock = command.type === 'lock' || command.type === 'unlock';
    if ((command.type !== 'commit' && command.type !== 'park' && !isLock) || command.attempt === undefined)
      return false;
    const origin = isLock ? command : parseGid(command.gid);
    if (origin === undefined) return false;
    const { node, epoch } = origin;
    const proposer = `${node}${isLock ? ' locks' : ''}`;
    const last = this.#proposed.get(proposer);
    if (last !== undefined && (epoch < last.epoch || (epoch === last.epoch && command.attempt <= last.attempt)))
      return true;
    this.#proposed.set(proposer, { epoch, attempt: command.attempt });
    return false;
  }

  /** Only the lease holder may hand the lease over, and only to another node. */
  mayMoveLease(proposer: NodeId, to: NodeId): boolean {
    return proposer !== to && proposer === this.#overlay.leaseHolder?.node;
  }

  /**
   * Records the command as the next entry, and returns its index. The index is known in advance, because only this
   * leader appends in its term.
   */
  append(command: LogCommand | undefined, now: number): LogIndex {
    const index = (this.#overlay.index + 1) as LogIndex;
    // The heartbeat timeout of a new member starts at its admission.
    if (command?.type === 'admit') this.#lastHealthyAt.set(command.node, now);
    this.#overlay.apply(index, command);
    return index;
  }

  /** The highest protocol version that all voters support, or undefined if that is unknown or already recorded. */
  get upgrade(): number | undefined {
    const { voters } = this.#settings;
    const reported = voters.flatMap((node) => this.#versions.get(node) ?? []);
    const version = Math.min(...reported);
    // No voter has a lower version than a proxy before SINCE_0_11, which needs the entry in order to use its features.
    const isKnown = reported.length === voters.length || version < SINCE_0_11;
    return isKnown && version > this.#overlay.recordedVersion ? version : undefined;
  }

  onVersion(from: NodeId, version: number): void {
    this.#versions.set(from, version);
  }

  onBeat(from: NodeId, beat: Heartbeat, now: number): void {
    this.onVersion(from, beat.version);
    if (beat.postgres) this.#recordHealthy(from, beat.epoch, now);
  }

  /** Records that the leader is a working member in this epoch. A node does not send heartbeats to itself. */
  onOwnTick(epoch: Epoch, now: number): void {
    this.#recordHealthy(this.#settings.self, epoch, now);
  }

  #recordHealthy(node: NodeId, epoch: Epoch, now: number): void {
    if (epoch !== this.#overlay.members.get(node)) return;
    this.#lastHealthyAt.set(node, now);
    this.#confirmed.set(node, epoch);
  }

  /**
   * Returns the members to exclude, each with a reason for operators. A member is overdue if, for `heartbeat.timeout`,
   * it has been silent, has had no PostgreSQL, or has reported an epoch that differs from the log's.
   */
  overdue(now: number): { node: NodeId; epoch: Epoch; reason: string }[] {
    this.#discountStall(now);
    const overdue: { node: NodeId; epoch: Epoch; reason: string }[] = [];
    for (const [node, epoch] of this.#overlay.members) {
      const silent = now - Math.max(this.#lastHealthyAt.get(node) ?? 0, this.#startedAt);
      if (silent >= this.#settings.heartbeatTimeout) {
        overdue.push({ node, epoch, reason: silentFor(silent) });
      }
    }
    return overdue;
  }

  /**
   * If the leader's own process or machine has stalled, it could not read heartbeats, so that time must not count
   * toward the members' heartbeat timeouts. Normal ticks are at most a third of `heartbeat.timeout` apart; any time
   * beyond that is treated as a stall.
   */
  #discountStall(now: number): void {
    const stall = now - this.#checkedAt - this.#settings.heartbeatTimeout / 3;
    this.#checkedAt = now;
    if (stall <= 0) return;
    this.#startedAt = Math.min(now, this.#startedAt + stall);
    for (const [node, at] of this.#lastHealthyAt) this.#lastHealthyAt.set(node, Math.min(now, at + stall));
  }

  /**
   * Returns the ended epochs whose advisory locks may be freed. After the leader learns that an epoch has ended, it
   * waits long enough for the locks to expire on that epoch's node (`ADVISORY_LOCK_VALIDITY`). The caller must read the
   * clock `now` after the last change to `applied`, or the wait would start too early.
   */
  freeable(applied: LogState, now: number): { node: NodeId; epoch: Epoch }[] {
    const orphans = applied.endedEpochsWithLocks();
    const keys = new Set(orphans.map(({ node, epoch }) => `${node}/${epoch}`));
    for (const key of this.#orphanedAt.keys()) if (!keys.has(key)) this.#orphanedAt.delete(key);
    return orphans.filter(({ node, epoch }) => {
      const key = `${node}/${epoch}`;
      const since = this.#orphanedAt.get(key);
      if (since === undefined) this.#orphanedAt.set(key, now);
      return since !== undefined && now - since >= FREE_LOCKS_AFTER * this.#settings.heartbeatTimeout;
    });
  }

  get settings(): SettingValues {
    return this.#overlay.settings;
  }

  get lastCommit(): LogIndex {
    return this.#overlay.lastCommit;
  }

  canExclude(node: NodeId, epoch: Epoch): boolean {
    return this.epochOf(node) === epoch && this.#overlay.members.size > this.#settings.minimumMembers;
  }

  epochOf(node: NodeId): Epoch | undefined {
    return this.#overlay.members.get(node);
  }
}
