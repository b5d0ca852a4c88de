import { parseGid } from '../gid.ts';
import type { Epoch, Gid, LogIndex, NodeId } from '../../runtime/ids.ts';
import { AdvisoryLocks, type AdvisoryLocksSnapshot, type LockOutcome } from './advisory-locks.ts';
import { namesIn } from './commit-queue.ts';
import { eldest, isDefault, type Home } from './home.ts';
import { hasHolderAmong, holdersAway, ParkedTransactions, type ParkedSnapshot } from './parked.ts';
import { FIRST_VERSION, neededVersion } from './protocol-version.ts';
import type { LogCommand, Members, Rejection } from './types.ts';

type Commit = Extract<LogCommand, { type: 'commit' }>;
type Park = Extract<LogCommand, { type: 'park' }>;

/** The votes that a proposal carries: who prepared the transaction, under which epoch. */
export type Votes = ReadonlyMap<NodeId, Epoch>;

/** How many of the newest COMMIT entries are remembered by name, to find proposals that come twice. */
const RECENT_COMMITS = 16384;

export interface LogSnapshot {
  readonly index: LogIndex;
  readonly members: readonly (readonly [NodeId, Epoch])[];
  readonly lastEpochs: readonly (readonly [NodeId, Epoch])[];
  /** The last COMMIT entry up to `index`. */
  readonly lastCommit: LogIndex;
  /** The memories of voters that were let in; a log of before these were known has none. */
  readonly voters?: readonly (readonly [NodeId, string])[];
  /** Not in snapshots of versions that had none. */
  readonly locks?: AdvisoryLocksSnapshot;
  /** Of the protocol, where it is not the first. */
  readonly version?: number;
  /** Who takes SERIALIZABLE transactions, and in which term, where any node has taken them over. */
  readonly home?: readonly [NodeId, Epoch, LogIndex];
  readonly parked?: ParkedSnapshot;
  /** See cluster/compacted-commits.ts. Proxies before protocol version 13 ignore it, and do not write it. */
  readonly commitClocks?: readonly (readonly [node: NodeId, epoch: number, highest: readonly number[]])[];
}

const NO_OUTCOMES: readonly LockOutcome[] = [];

const CHANGES_LOCKS: ReadonlySet<LogCommand['type']> = new Set(['lock', 'unlock', 'free-locks', 'admit', 'exclude']);

/**
 * The replicated state machine: what a prefix of the decision log says about membership, commits and advisory locks.
 * Every node keeps one for the entries it has applied; a leader keeps a second one that also covers entries it has
 * appended and not yet committed, and appends a proposal only if that one finds nothing against it. So I5 holds by
 * construction, and I2 rests on `votes-missing`.
 */
export class LogState {
  #index = 0 as LogIndex;
  readonly #members = new Map<NodeId, Epoch>();
  /** The newest epoch of every node that was ever admitted, ended or not. */
  readonly #lastEpochs = new Map<NodeId, Epoch>();
  /** Of voters that were let in with a new memory: its name. */
  readonly #voters = new Map<NodeId, string>();
  #lastCommit = 0 as LogIndex;
  #locks = new AdvisoryLocks();
  /** The newest entry that concerns advisory locks. */
  #locksChanged = 0 as LogIndex;
  #version = FIRST_VERSION;
  #home: Home | undefined;
  #parked = new ParkedTransactions();
  /** COMMIT and ROLLBACK entries after `#recentFrom`, oldest first. */
  readonly #recent = new Map<Gid, LogIndex>();
  /** How many entries these are. */
  #remembered = 0;
  #recentFrom = 0 as LogIndex;
  /**
   * Where forgetting has come to. A new iterator would step over all that was deleted, thousands of places each time.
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

  /** Of the protocol: what every node can read. */
  get version(): number {
    return this.#version;
  }

  get members(): Members {
    return this.#members;
  }

  /** Who takes SERIALIZABLE transactions; undefined while there are no members. */
  get home(): Home | undefined {
    return this.#home;
  }

  get locks(): Pick<AdvisoryLocks, 'isEmpty' | 'list' | 'knows' | 'waitsForOthers' | 'heldElsewhere'> {
    return this.#locks;
  }

  get parked(): Pick<ParkedTransactions, 'list' | 'get' | 'has' | 'named' | 'heldBy' | 'lackedBy' | 'areJudgedBy'> {
    return this.#parked;
  }

  get locksChanged(): LogIndex {
    return this.#locksChanged;
  }

  /** Epochs that have ended, and whose sessions the log still lets have locks. */
  orphans(): { node: NodeId; epoch: Epoch }[] {
    if (this.#locks.isEmpty) return [];
    return this.#locks.epochs().filter(({ node, epoch }) => this.#members.get(node) !== epoch);
  }

  get lastCommit(): LogIndex {
    return this.#lastCommit;
  }

  /**
   * Whether its COMMIT or ROLLBACK stands among the newest ones. No says nothing: it may be too old to be remembered.
   */
  hasDecided(gid: Gid): boolean {
    return this.#recent.has(gid);
  }

  /** The memory with which a voter was last let in, if it ever was. */
  memoryOf(node: NodeId): string | undefined {
    return this.#voters.get(node);
  }

  lastEpoch(node: NodeId): Epoch {
    return this.#lastEpochs.get(node) ?? (0 as Epoch);
  }

  /** Whether no COMMIT of a transaction of this epoch can come any more, unless it is parked. */
  hasEnded(node: NodeId, epoch: Epoch): boolean {
    const last = this.lastEpoch(node);
    return epoch < last || (epoch === last && this.#members.get(node) !== epoch);
  }

  /**
   * What stands against appending this command after the entries seen so far; undefined when nothing does. `asOf` is
   * the index up to which the proposer has read the log: no COMMIT of its transaction stands up to there.
   */
  check(command: LogCommand, votes: Votes, asOf: LogIndex, minimumMembers: number): Rejection | undefined {
    if (neededVersion(command) > this.#version) return { type: 'too-early' };
    switch (command.type) {
      case 'commit':
        if (command.finishedBy !== undefined) return this.#checkCommitOfParked(command.gid);
        return this.#checkCommit(command, votes, asOf);
      case 'park':
        return this.#checkPark(command, votes, asOf);
      case 'rollback':
        return this.#parked.has(command.gid) ? undefined : { type: 'no-change' };
      case 'exclude':
        if (this.#members.get(command.node) !== command.epoch) return { type: 'no-change' };
        return this.#members.size - 1 < minimumMembers ? { type: 'too-few-members' } : undefined;
      case 'admit':
        // The node has not looked whether it still has a transaction that it knew nothing of.
        if (this.#parked.heldBy(command.node).some(({ index }) => index > asOf)) return { type: 'behind' };
        return this.lastEpoch(command.node) === command.previous ? undefined : { type: 'no-change' };
      case 'voter':
        return this.#voters.get(command.node) === command.memory ? { type: 'no-change' } : undefined;
      case 'upgrade':
        return command.version > this.#version ? undefined : { type: 'no-change' };
      case 'serializable-home':
        if (this.#members.get(command.node) !== command.epoch) return { type: 'epoch-ended' };
        if (!this.#parked.areJudgedBy(command.node)) return { type: 'not-home' };
        return this.#home?.node === command.node ? { type: 'no-change' } : undefined;
      case 'lock':
      case 'unlock':
        if (this.#members.get(command.node) !== command.epoch) return { type: 'epoch-ended' };
        return this.#locks.has(command) ? { type: 'no-change' } : undefined;
      case 'lock-waits':
        if (this.#members.get(command.node) !== command.epoch) return { type: 'epoch-ended' };
        return this.#locks.knows(command) ? { type: 'no-change' } : undefined;
      case 'free-locks':
        return this.orphans().some(({ node, epoch }) => node === command.node && epoch === command.epoch)
          ? undefined
          : { type: 'no-change' };
    }
  }

  #checkPark(command: Park, votes: Votes, asOf: LogIndex): Rejection | undefined {
    const { gid, name } = command;
    if (this.#parked.has(gid)) return { type: 'already-committed' };
    const isTaken = this.#parked.named(name) !== undefined;
    return this.#checkCommit(command, votes, asOf) ?? (isTaken ? { type: 'name-in-use', name } : undefined);
  }

  #checkCommitOfParked(gid: Gid): Rejection | undefined {
    const parked = this.#parked.get(gid);
    if (parked === undefined) return { type: 'no-change' };
    return hasHolderAmong(parked, this.#members) ? undefined : holdersAway(parked);
  }

  #checkCommit(command: Commit | Park, votes: Votes, asOf: LogIndex): Rejection | undefined {
    const { gid } = command;
    if (namesIn(command).some((name) => this.#recent.has(name))) return { type: 'already-committed' };
    if (asOf < this.#recentFrom) return { type: 'behind' };
    const parts = parseGid(gid);
    if (parts === undefined || this.#members.get(parts.node) !== parts.epoch) return { type: 'epoch-ended' };
    if (command.serializable !== undefined && !this.#isAtHome(parts.node, command.serializable))
      return { type: 'not-home' };
    const unprotected = this.#parked.checkWriter(parts.node, command.committed ?? 0, this.#members);
    if (unprotected !== undefined) return unprotected;
    const missing = [...this.#members].filter(([node, epoch]) => votes.get(node) !== epoch).map(([node]) => node);
    return missing.length > 0 ? { type: 'votes-missing', nodes: missing } : undefined;
  }

  #isAtHome(node: NodeId, term: LogIndex): boolean {
    if (!this.#parked.areJudgedBy(node)) return false;
    return this.#home?.node === node && this.#home.term === term;
  }

  /**
   * Takes in the entry that follows `index`; commands that `check` would refuse must not stand in a log. Answers what
   * becomes of requests for advisory locks.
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
        this.#mustBeOfOpenEpoch(command.gid);
        this.#parked.park(index, command, this.#members);
        return NO_OUTCOMES;
      case 'rollback':
        this.#parked.remove(command.gid);
        // A late copy of its PARK must be known as one.
        this.#remember(index, [command.gid]);
        return NO_OUTCOMES;
      case 'admit':
        this.#parked.admit(command.node, command.lost);
        this.#members.set(command.node, index as number as Epoch);
        this.#lastEpochs.set(command.node, index as number as Epoch);
        this.#settleHome();
        return this.#locks.free(command.node, (index - 1) as Epoch);
      case 'exclude':
        if (this.#members.get(command.node) !== command.epoch) throw new Error(`EXCLUDE of a closed epoch at ${index}`);
        this.#members.delete(command.node);
        this.#settleHome();
        return this.#locks.epochEnded(command.node, command.epoch);
      case 'lock':
      case 'unlock':
        return this.#locks.apply(command);
      case 'lock-waits':
        return this.#locks.blocked(command);
      case 'free-locks':
        return this.#locks.free(command.node, command.epoch);
      case 'voter':
        this.#voters.set(command.node, command.memory);
        return NO_OUTCOMES;
      case 'upgrade':
        this.#version = command.version;
        return NO_OUTCOMES;
      case 'serializable-home':
        this.#home = { node: command.node, epoch: command.epoch, term: index };
        return NO_OUTCOMES;
    }
  }

  /** The members have changed. */
  #settleHome(): void {
    const home = this.#home;
    if (home !== undefined && this.#members.get(home.node) === home.epoch) return;
    const next = eldest(this.#members);
    // Who comes next may have had them before, in the same epoch.
    const wasTaken = home !== undefined && home.term !== (home.epoch as number);
    this.#home = next !== undefined && wasTaken ? { ...next, term: this.#index } : next;
  }

  #applyCommit(index: LogIndex, command: Commit): void {
    if (command.finishedBy === undefined) this.#mustBeOfOpenEpoch(command.gid);
    else this.#commitParked(index, command.gid);
    this.#remember(index, namesIn(command));
    this.#lastCommit = index;
  }

  #commitParked(index: LogIndex, gid: Gid): void {
    const home = this.#home;
    // SERIALIZABLE transactions that are under way there were not judged against this one: a new term refuses them.
    if (home !== undefined && !this.#parked.areJudgedBy(home.node)) this.#home = { ...home, term: index };
    this.#parked.commit(index, gid, this.#members);
  }

  #mustBeOfOpenEpoch(gid: Gid): void {
    const parts = parseGid(gid);
    if (parts === undefined || this.#members.get(parts.node) !== parts.epoch) {
      throw new Error(`I5 violated: COMMIT of ${gid} stands after the end of its epoch`);
    }
  }

  #remember(index: LogIndex, names: readonly Gid[]): void {
    for (const name of names) {
      if (this.#recent.has(name)) throw new Error(`the log has COMMIT of ${name} twice`);
      this.#recent.set(name, index);
    }
    this.#remembered += 1;
    if (this.#remembered > this.#recentLimit) this.#forgetOldest();
  }

  /** A group has several names. */
  #forgetOldest(): void {
    this.#remembered -= 1;
    const names = (this.#oldestFirst ??= this.#recent.entries());
    let next = this.#oldest ?? names.next();
    if (next.done !== true) this.#recentFrom = next.value[1];
    for (; next.done !== true && next.value[1] === this.#recentFrom; next = names.next())
      this.#recent.delete(next.value[0]);
    // An iterator that has come to the end stays there, whatever is added.
    if (next.done === true) this.#oldest = this.#oldestFirst = undefined;
    else this.#oldest = next;
  }

  clone(): LogState {
    const logState = LogState.restore(this.snapshot(), this.#recentLimit);
    for (const [gid, index] of this.#recent) logState.#recent.set(gid, index);
    logState.#recentFrom = this.#recentFrom;
    logState.#remembered = this.#remembered;
    return logState;
  }

  /**
   * What a log can be continued from. The recent commits are left out: a restored log state says `behind` for a while.
   */
  snapshot(): LogSnapshot {
    const home = this.#home;
    const parked = this.#parked.snapshot();
    return {
      index: this.#index,
      members: [...this.#members],
      lastEpochs: [...this.#lastEpochs],
      lastCommit: this.#lastCommit,
      voters: [...this.#voters],
      ...(parked !== undefined && { parked }),
      ...(this.#locks.hasSessions && { locks: this.#locks.snapshot() }),
      ...(this.#version !== FIRST_VERSION && { version: this.#version }),
      ...(home !== undefined &&
        !isDefault(home, this.#members) && { home: [home.node, home.epoch, home.term] as const }),
    };
  }

  static restore(snapshot: LogSnapshot, recentLimit?: number): LogState {
    const logState = new LogState(recentLimit);
    logState.#index = logState.#recentFrom = logState.#locksChanged = snapshot.index;
    logState.#lastCommit = snapshot.lastCommit;
    logState.#version = snapshot.version ?? FIRST_VERSION;
    logState.#parked = new ParkedTransactions(snapshot.parked);
    if (snapshot.locks !== undefined) logState.#locks = AdvisoryLocks.restore(snapshot.locks);
    for (const [node, epoch] of snapshot.members) logState.#members.set(node, epoch);
    for (const [node, epoch] of snapshot.lastEpochs) logState.#lastEpochs.set(node, epoch);
    for (const [node, memory] of snapshot.voters ?? []) logState.#voters.set(node, memory);
    if (snapshot.home === undefined) logState.#home = eldest(logState.#members);
    else {
      const [node, epoch, term] = snapshot.home;
      logState.#home = { node, epoch, term };
    }
    return logState;
  }
}
