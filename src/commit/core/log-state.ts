import { parseGid } from '../gid.ts';
import type { Epoch, Gid, LogIndex, NodeId } from '../../runtime/ids.ts';
import { AdvisoryLocks, type AdvisoryLocksSnapshot, type LockOutcome } from './advisory-locks.ts';
import { gidsIn } from './commit-queue.ts';
import { longestServingMember, isDefaultLeaseHolder, type LeaseHolder } from './lease-holder.ts';
import {
  hasHolderAmong,
  holdersAway,
  ClientPreparedTransactions,
  type ClientPreparedSnapshot,
} from './client-prepared.ts';
import { FIRST_VERSION, neededVersion, OLDEST_VERSION } from './protocol-version.ts';
import type { LogCommand, Members, Rejection, SettingValues } from './types.ts';

type Commit = Extract<LogCommand, { type: 'commit' }>;
type Park = Extract<LogCommand, { type: 'park' }>;

/** The votes in a proposal: each node that prepared the transaction, with the epoch in which it voted. */
export type Votes = ReadonlyMap<NodeId, Epoch>;

/** The number of recent COMMIT and ROLLBACK entries whose gids are kept to detect duplicate proposals. */
const RECENT_COMMITS = 16384;

export interface LogSnapshot {
  readonly index: LogIndex;
  readonly members: readonly (readonly [NodeId, Epoch])[];
  readonly lastEpochs: readonly (readonly [NodeId, Epoch])[];
  /** The last COMMIT entry up to `index`. */
  readonly lastCommit: LogIndex;
  /**
   * For each voter, the random name that identifies its copy of the log. The name comes from the last VOTER entry that
   * gave it the voting right.
   */
  readonly voters: readonly (readonly [NodeId, string])[];
  /** The list of the last VOTERS entry. Absent if there is none. */
  readonly voterList?: readonly NodeId[];
  /** The advisory lock table. Absent if it tracks no session. */
  readonly locks?: AdvisoryLocksSnapshot;
  /** The version of the last UPGRADE entry. Absent if there is none. */
  readonly version?: number;
  /** The lease holder, its epoch and the lease term. Absent if they can be derived from `members`. */
  readonly home?: readonly [NodeId, Epoch, LogIndex];
  /** The cluster's settings. Absent before the first SETTINGS entry. */
  readonly settings?: SettingValues;
  /** The client-prepared transactions. */
  readonly parked?: ClientPreparedSnapshot;
  /**
   * For each node, the highest clock readings in the gids of the commits that compaction has removed from the log. They
   * prove that a later gid is not among those commits (cluster/compacted-commits.ts). Absent if they are unknown.
   */
  readonly commitClocks?: readonly (readonly [node: NodeId, epoch: number, highest: readonly number[]])[];
}

const NO_OUTCOMES: readonly LockOutcome[] = [];

const NO_SETTINGS: SettingValues = {};

const CHANGES_LOCKS: ReadonlySet<LogCommand['type']> = new Set(['lock', 'unlock', 'free-locks', 'admit', 'exclude']);

/**
 * The replicated state machine: the membership, commits and advisory locks that result from a prefix of the decision
 * log. Every node has an instance for the entries that it has applied.
 *
 * The leader has a second instance that also covers its uncommitted entries, and appends a proposal only if `check` on
 * that instance accepts it. The rejection `epoch-ended` enforces invariant I5, and `votes-missing` enforces I2.
 */
export class LogState {
  #index = 0 as LogIndex;
  readonly #members = new Map<NodeId, Epoch>();
  /** The newest epoch of every node that was ever admitted, ended or not. */
  readonly #lastEpochs = new Map<NodeId, Epoch>();
  /**
   * For each voter, the random name that identifies its copy of the log. The name comes from the last VOTER entry that
   * gave it the voting right.
   */
  readonly #logNames = new Map<NodeId, string>();
  #voters: readonly NodeId[] | undefined;
  #lastCommit = 0 as LogIndex;
  #locks = new AdvisoryLocks();
  /** The newest entry that concerns advisory locks. */
  #locksChanged = 0 as LogIndex;
  #recordedVersion = FIRST_VERSION;
  #settings = NO_SETTINGS;
  #leaseHolder: LeaseHolder | undefined;
  #clientPrepared = new ClientPreparedTransactions();
  /** COMMIT and ROLLBACK entries after `#recentFrom`, oldest first. */
  readonly #recent = new Map<Gid, LogIndex>();
  /** The number of log entries in `#recent`. It differs from the map's size, because a group has several gids. */
  #recentCount = 0;
  #recentFrom = 0 as LogIndex;
  /**
   * An iterator over `#recent`, used to remove its oldest entries. It is kept between calls, because a new Map iterator
   * would have to skip thousands of deleted slots each time.
   */
  #oldestFirst: Iterator<[Gid, LogIndex]> | undefined;
  #oldest: IteratorResult<[Gid, LogIndex]> | undefined;
  readonly #recentLimit: number;

  constructor(recentLimit = RECENT_COMMITS) {
    this.#recentLimit = recentLimit;
  }

  get index(): LogIndex {
    return this.#index;
  }

  /**
   * The cluster's protocol version, which every node supports. It decides which entries may be appended. `apply` must
   * not depend on it, because a stored entry may have been written under a lower version.
   */
  get version(): number {
    return Math.max(this.#recordedVersion, OLDEST_VERSION);
  }

  /** The version of the last UPGRADE entry, or FIRST_VERSION. Proxies before SINCE_0_11 use only its features. */
  get recordedVersion(): number {
    return this.#recordedVersion;
  }

  /** The list of the last VOTERS entry. Undefined before the first. */
  get voters(): readonly NodeId[] | undefined {
    return this.#voters;
  }

  /** The same object until the next SETTINGS entry. */
  get settings(): SettingValues {
    return this.#settings;
  }

  get members(): Members {
    return this.#members;
  }

  /** The lease holder, which runs all SERIALIZABLE transactions that write. Undefined while there are no members. */
  /** A number that grows with each admission and exclusion. */
  get membershipId(): number {
    let id = -this.#members.size;
    for (const epoch of this.#lastEpochs.values()) id += 2 * epoch;
    return id;
  }

  get leaseHolder(): LeaseHolder | undefined {
    return this.#leaseHolder;
  }

  get locks(): Pick<AdvisoryLocks, 'isEmpty' | 'list' | 'hasWaits' | 'waitsForOthers' | 'heldElsewhere'> {
    return this.#locks;
  }

  get clientPrepared(): Pick<
    ClientPreparedTransactions,
    'list' | 'get' | 'has' | 'named' | 'heldBy' | 'lackedBy' | 'areReadsKnownTo'
  > {
    return this.#clientPrepared;
  }

  get locksChanged(): LogIndex {
    return this.#locksChanged;
  }

  /** Returns the ended epochs whose sessions still hold advisory locks. */
  endedEpochsWithLocks(): { node: NodeId; epoch: Epoch }[] {
    if (this.#locks.isEmpty) return [];
    return this.#locks.epochs().filter(({ node, epoch }) => this.#members.get(node) !== epoch);
  }

  get lastCommit(): LogIndex {
    return this.#lastCommit;
  }

  /**
   * Whether a recent COMMIT or ROLLBACK entry has this gid. Only the last `#recentLimit` such entries are remembered,
   * so the result is also false for a transaction that was decided long ago.
   */
  hasDecided(gid: Gid): boolean {
    return this.#recent.has(gid);
  }

  /**
   * Each voter's copy of the log has a random name. Returns the name in the last VOTER entry that gave this node its
   * voting right, or undefined if there is no such entry.
   */
  logNameOf(node: NodeId): string | undefined {
    return this.#logNames.get(node);
  }

  lastEpoch(node: NodeId): Epoch {
    return this.#lastEpochs.get(node) ?? (0 as Epoch);
  }

  /** Whether the epoch has ended. After that, only its client-prepared transactions can still be committed. */
  hasEnded(node: NodeId, epoch: Epoch): boolean {
    const last = this.lastEpoch(node);
    return epoch < last || (epoch === last && this.#members.get(node) !== epoch);
  }

  /**
   * Returns the reason why the command cannot be the next log entry, or undefined if it can. `asOf` is the index up to
   * which the proposer has read the log without finding its transaction's COMMIT.
   */
  check(command: LogCommand, votes: Votes, asOf: LogIndex, minimumMembers: number): Rejection | undefined {
    if (neededVersion(command) > this.version) return { type: 'too-early' };
    switch (command.type) {
      case 'commit':
        if (command.finishedBy !== undefined) return this.#checkClientPreparedCommit(command.gid);
        return this.#checkCommit(command, votes, asOf);
      case 'park':
        return this.#checkPark(command, votes, asOf);
      case 'rollback':
        return this.#clientPrepared.has(command.gid) ? undefined : { type: 'no-change' };
      case 'exclude':
        if (this.#members.get(command.node) !== command.epoch) return { type: 'no-change' };
        return this.#members.size - 1 < minimumMembers ? { type: 'too-few-members' } : undefined;
      case 'admit':
        // A node that asks for admission lists the client-prepared transactions that its PostgreSQL has lost. It learns
        // which ones it should have from their PARK entries, so the list is complete only if it has read all those
        // entries.
        if (this.#clientPrepared.heldBy(command.node).some(({ index }) => index > asOf)) return { type: 'behind' };
        return this.lastEpoch(command.node) === command.previous ? undefined : { type: 'no-change' };
      case 'voter':
        return this.#logNames.get(command.node) === command.memory ? { type: 'no-change' } : undefined;
      case 'voters':
        return this.#voters?.join() === command.voters.join() ? { type: 'no-change' } : undefined;
      case 'settings':
        return undefined;
      case 'upgrade':
        return command.version > this.#recordedVersion ? undefined : { type: 'no-change' };
      case 'serializable-home':
        if (this.#members.get(command.node) !== command.epoch) return { type: 'epoch-ended' };
        if (!this.#clientPrepared.areReadsKnownTo(command.node)) return { type: 'not-home' };
        return this.#leaseHolder?.node === command.node ? { type: 'no-change' } : undefined;
      case 'lock':
      case 'unlock':
        if (this.#members.get(command.node) !== command.epoch) return { type: 'epoch-ended' };
        if (command.type === 'unlock' && command.after !== undefined && !this.#recent.has(command.after))
          return { type: 'too-early' };
        return this.#locks.has(command) ? { type: 'no-change' } : undefined;
      case 'lock-waits':
        if (this.#members.get(command.node) !== command.epoch) return { type: 'epoch-ended' };
        return this.#locks.hasWaits(command) ? { type: 'no-change' } : undefined;
      case 'free-locks':
        return this.endedEpochsWithLocks().some(({ node, epoch }) => node === command.node && epoch === command.epoch)
          ? undefined
          : { type: 'no-change' };
    }
  }

  #checkPark(command: Park, votes: Votes, asOf: LogIndex): Rejection | undefined {
    const { gid, name } = command;
    if (this.#clientPrepared.has(gid)) return { type: 'already-committed' };
    const isTaken = this.#clientPrepared.named(name) !== undefined;
    return this.#checkCommit(command, votes, asOf) ?? (isTaken ? { type: 'name-in-use', name } : undefined);
  }

  #checkClientPreparedCommit(gid: Gid): Rejection | undefined {
    const clientPrepared = this.#clientPrepared.get(gid);
    if (clientPrepared === undefined) return { type: 'no-change' };
    return hasHolderAmong(clientPrepared, this.#members) ? undefined : holdersAway(clientPrepared);
  }

  #checkCommit(command: Commit | Park, votes: Votes, asOf: LogIndex): Rejection | undefined {
    const { gid } = command;
    if (gidsIn(command).some((name) => this.#recent.has(name))) return { type: 'already-committed' };
    if (asOf < this.#recentFrom) return { type: 'behind' };
    const parts = parseGid(gid);
    if (parts === undefined || this.#members.get(parts.node) !== parts.epoch) return { type: 'epoch-ended' };
    if (command.serializable !== undefined && !this.#holdsLeaseInTerm(parts.node, command.serializable))
      return { type: 'not-home' };
    const unprotected = this.#clientPrepared.checkWriter(parts.node, command.committed ?? 0, this.#members);
    if (unprotected !== undefined) return unprotected;
    const missing = [...this.#members].filter(([node, epoch]) => votes.get(node) !== epoch).map(([node]) => node);
    return missing.length > 0 ? { type: 'votes-missing', nodes: missing } : undefined;
  }

  #holdsLeaseInTerm(node: NodeId, term: LogIndex): boolean {
    if (!this.#clientPrepared.areReadsKnownTo(node)) return false;
    return this.#leaseHolder?.node === node && this.#leaseHolder.term === term;
  }

  /**
   * Applies the next log entry, whose command must have passed `check` on the leader. Returns the outcomes of the
   * advisory lock requests that the entry resolves.
   */
  apply(index: LogIndex, command: LogCommand | undefined): readonly LockOutcome[] {
    if (index !== this.#index + 1) throw new Error(`log entry ${index} does not follow ${this.#index}`);
    this.#index = index;
    if (command === undefined) return NO_OUTCOMES;
    if (CHANGES_LOCKS.has(command.type)) this.#locksChanged = index;
    switch (command.type) {
      case 'commit':
        this.#applyCommit(index, command);
        return NO_OUTCOMES;
      case 'park':
        this.#assertEpochIsOpen(command.gid);
        this.#clientPrepared.add(index, command, this.#members);
        return NO_OUTCOMES;
      case 'rollback':
        this.#clientPrepared.remove(command.gid);
        // Keep the gid, so that a late duplicate of the PARK proposal is rejected.
        this.#remember(index, [command.gid]);
        return NO_OUTCOMES;
      case 'admit':
        this.#clientPrepared.admit(command.node, command.lost);
        this.#members.set(command.node, index as number as Epoch);
        this.#lastEpochs.set(command.node, index as number as Epoch);
        this.#updateLeaseHolder();
        return this.#locks.free(command.node, (index - 1) as Epoch);
      case 'exclude':
        if (this.#members.get(command.node) !== command.epoch) throw new Error(`EXCLUDE of a closed epoch at ${index}`);
        this.#members.delete(command.node);
        this.#updateLeaseHolder();
        return this.#locks.epochEnded(command.node, command.epoch);
      case 'lock':
      case 'unlock':
        return this.#locks.apply(command);
      case 'lock-waits':
        return this.#locks.blocked(command);
      case 'free-locks':
        return this.#locks.free(command.node, command.epoch);
      case 'voter':
        this.#logNames.set(command.node, command.memory);
        return NO_OUTCOMES;
      case 'voters':
        this.#voters = command.voters;
        return NO_OUTCOMES;
      case 'settings':
        this.#settings = command.values;
        return NO_OUTCOMES;
      case 'upgrade':
        this.#recordedVersion = command.version;
        return NO_OUTCOMES;
      case 'serializable-home':
        this.#leaseHolder = { node: command.node, epoch: command.epoch, term: index };
        return NO_OUTCOMES;
    }
  }

  /** After a membership change, passes the lease to the longest-serving member if the holder's epoch has ended. */
  #updateLeaseHolder(): void {
    const leaseHolder = this.#leaseHolder;
    if (leaseHolder !== undefined && this.#members.get(leaseHolder.node) === leaseHolder.epoch) return;
    const next = longestServingMember(this.#members);
    // Each lease term needs a unique ID. That is normally the new holder's epoch, the log index of its admission. But
    // if the lease has been moved explicitly, the new holder may already have had a term with that ID. In that case,
    // use the index of the current entry.
    const wasTaken = leaseHolder !== undefined && leaseHolder.term !== (leaseHolder.epoch as number);
    this.#leaseHolder = next !== undefined && wasTaken ? { ...next, term: this.#index } : next;
  }

  #applyCommit(index: LogIndex, command: Commit): void {
    if (command.finishedBy === undefined) this.#assertEpochIsOpen(command.gid);
    else this.#commitClientPrepared(index, command.gid);
    this.#remember(index, gidsIn(command));
    this.#lastCommit = index;
  }

  #commitClientPrepared(index: LogIndex, gid: Gid): void {
    const leaseHolder = this.#leaseHolder;
    // Only the server that ran a client-prepared SERIALIZABLE transaction knows what it read. If the lease holder is
    // another node, the SERIALIZABLE transactions that are running there have not been checked against those reads.
    // Start a new lease term, which makes them fail at commit.
    if (leaseHolder !== undefined && !this.#clientPrepared.areReadsKnownTo(leaseHolder.node))
      this.#leaseHolder = { ...leaseHolder, term: index };
    this.#clientPrepared.commit(index, gid, this.#members);
  }

  #assertEpochIsOpen(gid: Gid): void {
    const parts = parseGid(gid);
    if (parts === undefined || this.#members.get(parts.node) !== parts.epoch) {
      throw new Error(`I5 violated: COMMIT of ${gid} follows the end of its epoch`);
    }
  }

  #remember(index: LogIndex, names: readonly Gid[]): void {
    for (const name of names) {
      if (this.#recent.has(name)) throw new Error(`the log has COMMIT of ${name} twice`);
      this.#recent.set(name, index);
    }
    this.#recentCount += 1;
    if (this.#recentCount > this.#recentLimit) this.#forgetOldest();
  }

  /** Evicts the oldest log entry from `#recent`, with all of its gids if it is a group. */
  #forgetOldest(): void {
    this.#recentCount -= 1;
    const names = (this.#oldestFirst ??= this.#recent.entries());
    let next = this.#oldest ?? names.next();
    if (next.done !== true) this.#recentFrom = next.value[1];
    for (; next.done !== true && next.value[1] === this.#recentFrom; next = names.next())
      this.#recent.delete(next.value[0]);
    // An exhausted iterator does not see later insertions, so discard it.
    if (next.done === true) this.#oldest = this.#oldestFirst = undefined;
    else this.#oldest = next;
  }

  clone(): LogState {
    const logState = LogState.restore(this.snapshot(), this.#recentLimit);
    for (const [gid, index] of this.#recent) logState.#recent.set(gid, index);
    logState.#recentFrom = this.#recentFrom;
    logState.#recentCount = this.#recentCount;
    return logState;
  }

  /**
   * Returns the state for a Raft snapshot. The gids of recent commits are omitted, so a restored instance cannot detect
   * duplicates of them. It therefore rejects a commit as `behind` until the proposer has read the log up to the
   * snapshot.
   */
  snapshot(): LogSnapshot {
    const leaseHolder = this.#leaseHolder;
    const clientPrepared = this.#clientPrepared.snapshot();
    return {
      index: this.#index,
      members: [...this.#members],
      lastEpochs: [...this.#lastEpochs],
      lastCommit: this.#lastCommit,
      voters: [...this.#logNames],
      ...(this.#voters !== undefined && { voterList: this.#voters }),
      ...(clientPrepared !== undefined && { parked: clientPrepared }),
      ...(this.#settings !== NO_SETTINGS && { settings: this.#settings }),
      ...(this.#locks.hasSessions && { locks: this.#locks.snapshot() }),
      ...(this.#recordedVersion !== FIRST_VERSION && { version: this.#recordedVersion }),
      ...(leaseHolder !== undefined &&
        !isDefaultLeaseHolder(leaseHolder, this.#members) && {
          home: [leaseHolder.node, leaseHolder.epoch, leaseHolder.term] as const,
        }),
    };
  }

  static restore(snapshot: LogSnapshot, recentLimit?: number): LogState {
    const logState = new LogState(recentLimit);
    logState.#index = logState.#recentFrom = logState.#locksChanged = snapshot.index;
    logState.#lastCommit = snapshot.lastCommit;
    logState.#voters = snapshot.voterList;
    logState.#recordedVersion = snapshot.version ?? FIRST_VERSION;
    logState.#settings = snapshot.settings ?? NO_SETTINGS;
    logState.#clientPrepared = new ClientPreparedTransactions(snapshot.parked);
    if (snapshot.locks !== undefined) logState.#locks = AdvisoryLocks.restore(snapshot.locks);
    for (const [node, epoch] of snapshot.members) logState.#members.set(node, epoch);
    for (const [node, epoch] of snapshot.lastEpochs) logState.#lastEpochs.set(node, epoch);
    for (const [node, memory] of snapshot.voters) logState.#logNames.set(node, memory);
    if (snapshot.home === undefined) logState.#leaseHolder = longestServingMember(logState.#members);
    else {
      const [node, epoch, term] = snapshot.home;
      logState.#leaseHolder = { node, epoch, term };
    }
    return logState;
  }
}
