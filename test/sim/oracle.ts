import { PROXY_STOPPED } from '../../src/cluster/core/exclusion-causes.ts';
import type { PeerMessage } from '../../src/cluster/messages.ts';
import { COMMIT_WINDOW } from '../../src/commit/core/commit-progress.ts';
import { gidsIn } from '../../src/commit/core/commit-queue.ts';
import type { CoordinatorOutcome } from '../../src/commit/core/coordinator.ts';
import type { LogSnapshot } from '../../src/commit/core/log-state.ts';
import { canRead } from '../../src/commit/core/protocol-version.ts';
import type { LogCommand } from '../../src/commit/core/types.ts';
import type { Gid, LogIndex } from '../../src/runtime/ids.ts';
import type { Write } from './locks.ts';
import type { HistoryEntry, PostgresModel } from './postgres.ts';
import type { SimNode } from './node.ts';
import { SchemaChangeOracle } from './schema-changes.ts';
import { ClientPreparedOracle } from './client-prepared-oracle.ts';
import { Violation } from './trace.ts';
import { Freshness } from './freshness.ts';

type Commit = Extract<LogCommand, { type: 'commit' }>;

interface Logged {
  readonly payload: string;
  readonly command: LogCommand | undefined;
  /** The index of the last COMMIT, and the members with their epochs, as of this entry. */
  readonly lastCommit: number;
  readonly members: ReadonlyMap<number, number>;
}

/**
 * Checks the invariants, with one method for each rule. The oracle has a global view: the log as it was first delivered
 * on any node, the outcomes that clients received, and every server's data. It tracks membership itself, so that a bug
 * in the cores cannot mislead it.
 */
export class Oracle {
  /** The last list of voters that the log has decided. */
  #voters: readonly number[] | undefined;
  readonly freshness = new Freshness();
  /** Nodes whose port has refused a peer. */
  readonly reportedStopped = new Set<number>();
  readonly #nodes: () => readonly SimNode[];
  readonly #all: () => readonly SimNode[];
  readonly log: Logged[] = [];
  readonly commits = new Map<Gid, number>();
  readonly #commitIndexes: LogIndex[] = [];
  readonly #payloads = new Map<Gid, readonly Write[]>();
  readonly #dependsOn = new Map<Gid, LogIndex>();
  /** The node that won a conflict, for each pair of nodes and millisecond of priority. */
  readonly #lots = new Map<string, number>();
  readonly #announced = new Set<Gid>();
  /** The transactions that were announced before they were fully decoded, with the deadline for the rest. */
  readonly partlyDecoded = new Map<Gid, number>();
  /** Transactions that their origin has decoded completely. */
  readonly decoded = new Set<Gid>();
  /** The unprepared transactions. Their origin keeps them only in an open session, and may lose them. */
  readonly unprepared = new Set<Gid>();
  readonly clientPrepared = new ClientPreparedOracle(() => this.#nodes());
  readonly schemaChanges = new SchemaChangeOracle();
  readonly #serializable = new Map<Gid, { readonly node: number; readonly seen: LogIndex }>();
  /** The last COMMIT entry with a SERIALIZABLE transaction of each node. */
  readonly #lastSerializable = new Map<number, number>();
  readonly #outcomes = new Map<Gid, CoordinatorOutcome['type']>();
  readonly #versions = new Map<string, Gid[]>();
  /** How many of the log's commits each server has, up to the first that it lacks. */
  readonly #complete = new Map<PostgresModel, number>();
  readonly #lastChecked = new Map<PostgresModel, HistoryEntry>();

  /** `nodes` returns the nodes that vote, and `all` includes the follower. */
  constructor(nodes: () => readonly SimNode[], all: () => readonly SimNode[]) {
    this.#nodes = nodes;
    this.#all = all;
  }

  // ---- recording

  payload(gid: Gid): readonly Write[] {
    return this.#payloads.get(gid) ?? [];
  }

  begun(gid: Gid, writes: readonly Write[]): void {
    if (this.#payloads.has(gid)) throw new Violation('names never repeat', `${gid} was given out twice`);
    this.#payloads.set(gid, writes);
  }

  /** Records a SERIALIZABLE transaction, which began when its node had committed the log up to `seen`. */
  begunSerializable(gid: Gid, node: number, seen: LogIndex): void {
    this.#serializable.set(gid, { node, seen });
  }

  /**
   * Checks that SERIALIZABLE transactions of different nodes do not overlap, because PostgreSQL detects anomalies only
   * within one server.
   */
  #apart(gid: Gid, index: number): void {
    const own = this.#serializable.get(gid);
    if (own === undefined) return;
    for (const [node, last] of this.#lastSerializable)
      if (node !== own.node && last > own.seen)
        throw new Violation('serializable', `${gid} overlaps one of node ${node}, which committed at ${last}`);
    this.#lastSerializable.set(own.node, index);
  }

  /** Records the changes of a group, which are those of its members. */
  #grouped(gid: Gid, members: readonly Gid[]): void {
    if (this.#payloads.has(gid)) return;
    this.#payloads.set(
      gid,
      members.flatMap((by) => this.payload(by).map((write) => ({ ...write, by }))),
    );
  }

  dependsOn(gid: Gid): LogIndex {
    return this.#dependsOn.get(gid) ?? (0 as LogIndex);
  }

  get members(): ReadonlyMap<number, number> {
    return this.log.at(-1)?.members ?? new Map();
  }

  /** The first COMMIT entry that a server lacks. */
  firstMissing(postgres: PostgresModel): number | undefined {
    let at = this.#complete.get(postgres) ?? 0;
    // The server may have been recloned from a donor with fewer commits.
    while (at > 0 && !postgres.has(this.#commitIndexes[at - 1])) at--;
    while (at < this.#commitIndexes.length && postgres.has(this.#commitIndexes[at])) at++;
    this.#complete.set(postgres, at);
    return this.#commitIndexes[at];
  }

  /** Whether a server has applied every COMMIT entry up to `index`. */
  hasAll(postgres: PostgresModel, index: number): boolean {
    const missing = this.firstMissing(postgres);
    return missing === undefined || missing > index;
  }

  lastCommitUpTo(index: number): number {
    return this.log[Math.min(index, this.log.length) - 1]?.lastCommit ?? 0;
  }

  get commitCount(): number {
    return this.#commitIndexes.length;
  }

  get outcomeCount(): number {
    return this.#outcomes.size;
  }

  /** Checks and records an entry that Raft has delivered to a node. */
  delivered(node: SimNode, index: number, payload: string, command: LogCommand | undefined): void {
    if (command !== undefined && !canRead(node.version, command))
      throw new Violation('readable log', `node ${node.id} is of version ${node.version} and is given ${payload}`);
    const known = index <= this.log.length ? this.log[index - 1] : undefined;
    if (known !== undefined) {
      if (known.payload !== payload)
        throw new Violation(
          'one log',
          `node ${node.id} has another entry at ${index}: ${payload}, not ${known.payload}`,
        );
      return;
    }
    if (index !== this.log.length + 1)
      throw new Violation('one log', `entry ${index} was delivered before ${this.log.length + 1}`);
    const members = new Map(this.members);
    let lastCommit = this.log.at(-1)?.lastCommit ?? 0;
    if (command?.type === 'commit') {
      this.#newCommit(index, command, members);
      this.#wereDecoded(index, command.members ?? [command.gid]);
      lastCommit = index;
    } else if (command?.type === 'park') {
      this.#noCommitAfterEpoch(index, command.gid, members);
      this.#everyMemberPrepared(index, command, members);
      if (this.#outcomes.get(command.gid) === 'aborted')
        throw new Violation('I6', `the client was told that ${command.gid} was aborted, and the log parks it`);
      this.#wereDecoded(index, [command.gid]);
      this.clientPrepared.prepare(command.gid, command.name, [...members.keys()]);
    } else if (command?.type === 'rollback') {
      this.clientPrepared.end(command.gid, false);
    } else if (command?.type === 'voters') {
      this.#voters = command.voters;
    } else if (command?.type === 'admit') {
      members.set(command.node, index);
    } else if (command?.type === 'exclude') {
      if (members.get(command.node) !== command.epoch)
        throw new Violation('membership', `EXCLUDE of a closed epoch at ${index}`);
      this.#wasAsked(index, command.reason);
      if (command.reason === PROXY_STOPPED && !this.reportedStopped.has(command.node))
        throw new Violation('blame', `EXCLUDE at ${index} of node ${command.node}, whose port has never refused`);
      members.delete(command.node);
      if (
        /^it is slow|while commits wait$/.test(command.reason) &&
        members.size <= Math.max(1, this.#nodes().length / 2)
      )
        throw new Violation('copies', `EXCLUDE at ${index} for slowness leaves ${members.size} members`);
    }
    this.log.push({ payload, command, lastCommit, members });
  }

  /**
   * Checks that the transactions of an entry were decoded. Decoding can fail, and an absent node could never catch up
   * on such a transaction.
   */
  #wereDecoded(index: number, gids: readonly Gid[]): void {
    const gid = gids.find((one) => !this.decoded.has(one));
    if (gid !== undefined) throw new Violation('decoded', `entry ${index} has ${gid}, which was not decoded`);
  }

  isAnnounced(gid: Gid): boolean {
    return this.#announced.has(gid);
  }

  /** Checks that no node is excluded for a missing vote on a transaction that was never announced in full. */
  #wasAsked(index: number, reason: string): void {
    const gid = /^no vote for (\S+) /.exec(reason)?.[1];
    if (gid !== undefined && !this.#announced.has(gid as Gid))
      throw new Violation('blame', `EXCLUDE at ${index} for a vote on ${gid}, which was never announced whole`);
  }

  #newCommit(index: number, command: Commit, members: ReadonlyMap<number, number>): void {
    const { gid } = command;
    for (const name of gidsIn(command)) {
      if (this.commits.has(name))
        throw new Violation('one COMMIT', `COMMIT(${name}) stands at ${this.commits.get(name)} and at ${index}`);
      if (!this.clientPrepared.asked.has(gid)) this.#noCommitAfterEpoch(index, name, members);
      if (this.#outcomes.get(name) === 'aborted')
        throw new Violation('I6', `the client was told that ${name} was aborted, and the log commits it at ${index}`);
      this.commits.set(name, index);
      this.#apart(name, index);
    }
    // A sole member does not announce its groups, so `sent` has not recorded them.
    if (command.members !== undefined) this.#grouped(gid, command.members);
    if (this.clientPrepared.asked.has(gid)) this.clientPrepared.end(gid, true);
    else this.#everyMemberPrepared(index, command, members);
    const dataNodes = Math.min(
      ...this.#nodes().map(({ configured, followers }) => configured.length + followers.length),
    );
    this.schemaChanges.committed(gid, index, command.dependsOn, dataNodes);
    this.#dependsOn.set(gid, command.dependsOn);
    this.#commitIndexes.push(index as LogIndex);
  }

  // ---- the rules

  /** Checks that a decided entry is on the disks of a majority, or was before one of those disks was erased. */
  durable(index: number, term: number): void {
    const holders = this.#nodes().filter(({ storage }) => storage.had(index, term)).length;
    // An entry that is not decided yet may have removed one of the recorded voters.
    if (holders * 2 > (this.#voters === undefined ? this.#nodes().length : this.#voters.length - 1)) return;
    throw new Violation('durable decision', `entry ${index} of term ${term} is decided, and on ${holders} disks only`);
  }

  /** I5: after EXCLUDE(n, e), or a new ADMIT(n), no COMMIT of (n, e) enters the log. */
  #noCommitAfterEpoch(index: number, gid: Gid, members: ReadonlyMap<number, number>): void {
    const [, , node, epoch] = gid.split(':');
    if (members.get(Number(node)) !== parseInt(epoch, 36))
      throw new Violation('I5', `COMMIT(${gid}) at ${index} after the end of its epoch`);
  }

  /** I2: if the log has COMMIT(gid), every member at that index has it prepared. */
  #everyMemberPrepared(
    index: number,
    { gid, members: parts }: Pick<Commit, 'gid' | 'members'>,
    members: ReadonlyMap<number, number>,
  ): void {
    for (const id of members.keys()) {
      const node = this.#nodes()[id - 1];
      if (this.unprepared.has(gid) && id === Number(gid.split(':')[2])) continue;
      const names = parts !== undefined && id === Number(gid.split(':')[2]) ? parts : [gid];
      if (!names.every((name) => node.postgres.prepared.has(name)))
        throw new Violation('I2', `the log commits ${gid} at ${index}, and member ${id} has not prepared it`);
    }
  }

  /** I1 and I3: COMMIT PREPARED runs only for the log's COMMIT entries, in log order and without gaps. */
  committed(node: number, postgres: PostgresModel, entry: HistoryEntry): void {
    const { gid, index } = entry;
    const logged = this.commits.get(gid);
    if (logged === undefined) throw new Violation('I1', `node ${node} commits ${gid}, which the log does not`);
    if (logged !== index) throw new Violation('I3', `node ${node} commits ${gid} as ${index}, it stands at ${logged}`);
    this.#inOrder(node, postgres, entry);
    this.#sameChanges(node, entry);
    this.#noLostUpdate(node, postgres, entry);
    this.#sameVersions(node, postgres, entry);
    this.#moneyIsKept(node, postgres, entry);
  }

  /**
   * Checks the commit order. A single committer follows the log. With several, each lane follows the log, and no lane
   * runs further ahead than COMMIT_WINDOW.
   */
  #inOrder(node: number, postgres: PostgresModel, { index, lanes }: HistoryEntry): void {
    const missing = this.firstMissing(postgres) ?? Infinity;
    const skipped = this.#commitIndexes.filter((one) => one >= missing && one < index && !postgres.has(one));
    const isInOrder = skipped.every((one) => one % lanes !== index % lanes) && index - missing < COMMIT_WINDOW;
    if (postgres.has(index) || !isInOrder)
      throw new Violation('I3', `node ${node} commits ${index} with ${lanes} lanes where ${missing} is next`);
  }

  #sameChanges(node: number, { gid, writes }: HistoryEntry): void {
    // The order within a group does not matter, because no two of its transactions change the same row.
    const inOrder = (all: readonly Write[]) => JSON.stringify(all.map(({ key, value, op }) => [key, value, op]).sort());
    const same = inOrder(writes);
    const origin = inOrder(this.payload(gid));
    if (same !== origin)
      throw new Violation('equal data', `node ${node} commits other changes for ${gid}: ${same}, not ${origin}`);
  }

  /** Checks that a transaction overwrites the same row versions as it did on its origin. */
  #noLostUpdate(node: number, postgres: PostgresModel, { gid }: HistoryEntry): void {
    for (const { key, base } of this.payload(gid)) {
      const writer = postgres.rows.get(key)?.writer ?? null;
      if (writer !== base)
        throw new Violation(
          'lost update',
          `node ${node}: ${gid} changes ${key} of ${base}, but the version there is of ${writer}`,
        );
    }
  }

  #sameVersions(node: number, postgres: PostgresModel, { gid, writes }: HistoryEntry): void {
    for (const { key, by = gid } of writes) {
      const versions = this.#versions.get(key) ?? [];
      this.#versions.set(key, versions);
      const position = versions.indexOf(by);
      if (position === -1) versions.push(by);
      const before = position === -1 ? versions.length - 2 : position - 1;
      const writer = postgres.rows.get(key)?.writer;
      if (writer !== undefined && writer !== versions[before]) {
        throw new Violation(
          'version order',
          `node ${node}: ${key} goes from ${writer} to ${by}, elsewhere from ${versions[before]}`,
        );
      }
    }
  }

  #moneyIsKept(node: number, postgres: PostgresModel, { gid, writes }: HistoryEntry): void {
    let change = 0;
    for (const { key, value } of writes) {
      if (key.startsWith('a')) change += Number(value) - Number(postgres.rows.get(key)?.value ?? 0);
    }
    if (change !== 0) throw new Violation('bank', `node ${node}: ${gid} changes the sum of all accounts by ${change}`);
  }

  /**
   * Checks that no node rolls back a transaction that the log commits. A node may roll back a second copy, which it
   * prepared after the commit because an announcement came late.
   */
  rolledBack(node: number, gid: Gid): void {
    if (this.#isDisplaced(node, gid)) return;
    this.clientPrepared.rolledBack(node, gid);
    const done = this.#all()[node - 1].postgres.history.some((entry) => gidsIn(entry).includes(gid));
    if (this.commits.has(gid) && !done)
      throw new Violation('I1', `node ${node} rolls back ${gid}, which the log commits at ${this.commits.get(gid)}`);
  }

  isCommittedAnywhere(gid: Gid): boolean {
    const index = this.commits.get(gid);
    return index !== undefined && this.#nodes().some(({ postgres }) => postgres.has(index as LogIndex));
  }

  /** Whether catch-up may roll back a decided transaction: a donor has it, and the node lacks an earlier one. */
  #isDisplaced(node: number, gid: Gid): boolean {
    const { postgres, world } = this.#all()[node - 1];
    if (!world.settings.hasIdenticalRows || !this.isCommittedAnywhere(gid)) return false;
    world.count('displaced transactions');
    return !this.hasAll(postgres, this.commits.get(gid)! - 1);
  }

  /** I4: a node votes yes only for a transaction that would survive a crash. */
  sent(node: SimNode, message: PeerMessage): void {
    if (message.t === 'announce') {
      if (!this.partlyDecoded.has(message.gid)) this.#announced.add(message.gid);
      if (message.members !== undefined) this.#grouped(message.gid, message.members);
    }
    if (message.t !== 'vote' || message.error !== undefined) return;
    if (node.postgres.prepared.has(message.gid) || this.commits.has(message.gid)) return;
    throw new Violation('I4', `node ${node.id} votes for ${message.gid}, which is not durably prepared there`);
  }

  /**
   * Checks I6. Also checks that an acknowledged commit is visible on the origin, or with `everywhere` on every member.
   */
  answered(node: SimNode, gid: Gid, outcome: CoordinatorOutcome, everywhere: boolean): void {
    const before = this.#outcomes.get(gid);
    if (before !== undefined)
      throw new Violation('one answer', `the client of ${gid} was told ${before}, then ${outcome.type}`);
    this.#outcomes.set(gid, outcome.type);
    const index = this.commits.get(gid);
    if (outcome.type === 'aborted' && index !== undefined)
      throw new Violation('I6', `the client of ${gid} is told that it was aborted; the log commits it at ${index}`);
    if (outcome.type === 'aborted') this.#olderWins(gid, outcome.error.detail);
    if (this.clientPrepared.asked.has(gid)) return this.clientPrepared.answered(gid, outcome.type);
    if (outcome.type !== 'committed') return;
    if (index === undefined)
      throw new Violation('I6', `the client of ${gid} is told that it is committed; the log does not have it`);
    if (outcome.index !== index)
      throw new Violation('I6', `${gid} is committed at ${index}, the answer says ${outcome.index}`);
    if (everywhere) this.freshness.announced(index);
    for (const one of everywhere ? [...node.core.logState.members.keys()] : [node.id]) {
      const { postgres } = this.#nodes()[one - 1];
      if (this.hasAll(postgres, index)) continue;
      // The other transactions of the group may commit later.
      if (!everywhere && this.hasAll(postgres, index - 1) && postgres.hasMember(index, gid)) continue;
      throw new Violation('visibility', `the client of ${gid} (${index}) is told committed; node ${one} lacks it`);
    }
  }

  /**
   * Checks that the transaction with the older clock reading wins a conflict, on every node. Within one millisecond
   * either node may win, but the same node must win all of the pair's conflicts of that millisecond.
   */
  #olderWins(gid: Gid, detail: string | undefined): void {
    const winner = /^Transaction "(pgmm:[^"]+)" of node \d+ won/.exec(detail ?? '')?.[1];
    if (winner === undefined) return;
    const keys = new Set(this.payload(gid).map(({ key }) => key));
    // An exclusive transaction can win before PREPARE, when its changes are not recorded yet.
    const winning = this.payload(winner as Gid);
    if (winning.length > 0 && !winning.some(({ key }) => keys.has(key)))
      throw new Violation('nobody fails for another', `${gid} gave way to ${winner}, which changes other rows`);
    const read = (text: string) => {
      const [, , node, epoch, sequence, clock] = text.split(':');
      const own = [parseInt(clock, 36), parseInt(epoch, 36), parseInt(sequence, 36)];
      return { node: Number(node), own, millisecond: Math.floor(own[0] / 1024) };
    };
    const [won, lost] = [read(winner), read(gid)];
    const isDrawn = won.millisecond === lost.millisecond && won.node !== lost.node;
    if (isDrawn) {
      const lot = [won.millisecond, ...[won.node, lost.node].sort((a, b) => a - b)].join();
      const before = this.#lots.get(lot) ?? won.node;
      this.#lots.set(lot, won.node);
      if (before !== won.node)
        throw new Violation('older wins', `${gid} gave way to ${winner}, but node ${before} won before`);
      return;
    }
    const first = won.own.findIndex((value, i) => value !== lost.own[i]);
    if (first === -1 || won.own[first] > lost.own[first])
      throw new Violation('older wins', `${gid} gave way to ${winner}, which is the younger`);
  }

  /** I7, checked after every step: no node's committed index covers a commit that its server lacks. */
  check(node: SimNode): void {
    if (!node.process.alive) return;
    const { core, postgres } = node;
    if (core.state === 'fenced') throw new Violation('I2', `node ${node.id} fenced itself: ${core.fencedBecause}`);
    const missing = this.firstMissing(postgres) ?? Infinity;
    if (missing <= core.committed) {
      throw new Violation(
        'I7',
        `node ${node.id} says it has committed up to ${core.committed}, its server lacks ${missing}`,
      );
    }
    if (core.logState.index > this.log.length)
      throw new Violation('one log', `node ${node.id} has read ${core.logState.index} entries of ${this.log.length}`);
    this.#provesNoMore(node.id, postgres);
    this.freshness.check(node);
  }

  /** Checks that the replication origins show exactly the commits that the server has. */
  #provesNoMore(node: number, postgres: PostgresModel): void {
    const last = postgres.history.at(-1);
    if (last === undefined || this.#lastChecked.get(postgres) === last) return;
    this.#lastChecked.set(postgres, last);
    const { progress } = postgres;
    const wrong = this.#commitIndexes.find((index) => progress.has(index) !== postgres.has(index));
    if (wrong !== undefined) throw new Violation('I7', `the origins of node ${node} are wrong about ${wrong}`);
  }

  installed(node: SimNode, snapshot: LogSnapshot): void {
    const logged = this.log.at(snapshot.index - 1);
    const same =
      logged?.lastCommit === snapshot.lastCommit &&
      snapshot.members.every(([id, epoch]) => logged.members.get(id) === epoch);
    if (!same || logged.members.size !== snapshot.members.length) {
      throw new Violation(
        'one log',
        `node ${node.id} is given a snapshot of ${snapshot.index} that differs from the log`,
      );
    }
  }

  /** Checks that the core's transaction tables do not leak. The number of concurrent clients bounds their size. */
  checkTables(node: SimNode, limit: number): void {
    if (!node.process.alive) return;
    const own = node.core.coordinator.list().length;
    // Decided transactions are not counted, because only the log's retention bounds their number.
    const foreign = node.core.participant
      .list()
      .filter(({ state }) => state !== 'missing' && state !== 'decided').length;
    if (own > limit || foreign > limit * 8)
      throw new Violation('bounded tables', `node ${node.id} has ${own} own and ${foreign} foreign transactions`);
  }

  /** The final check: all nodes are equal, nothing is in progress, and each client's outcome agrees with the log. */
  checkEnd(): void {
    const total = this.#commitIndexes.length;
    const rows = this.#nodes().map(({ postgres }) =>
      JSON.stringify([...postgres.rows].sort(([a], [b]) => (a < b ? -1 : 1))),
    );
    for (const node of this.#nodes()) {
      const { postgres, core } = node;
      if (postgres.history.length !== total)
        throw new Violation('all equal', `node ${node.id} has ${postgres.history.length} commits of ${total}`);
      if (rows[node.id - 1] !== rows[0]) throw new Violation('all equal', `node ${node.id} has other rows than node 1`);
      if (postgres.prepared.size > 0)
        throw new Violation(
          'nothing is left',
          `node ${node.id} has ${[...postgres.prepared.keys()].join(', ')} prepared`,
        );
      const open = [...core.coordinator.list(), ...core.participant.list()];
      if (open.length > 0)
        throw new Violation('nothing is left', `node ${node.id} has under way: ${JSON.stringify(open)}`);
    }
    for (const [gid, reported] of this.#outcomes) {
      if (reported === 'unknown' || this.clientPrepared.asked.has(gid)) continue;
      if (this.commits.has(gid) !== (reported === 'committed'))
        throw new Violation('I6', `the client of ${gid} was told ${reported}`);
    }
  }
}
