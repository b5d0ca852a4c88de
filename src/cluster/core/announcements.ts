import type { Gid, LogIndex } from '../../runtime/ids.ts';
import { ConflictRate } from './conflict-rate.ts';
import { ReturningClients } from './returning-clients.ts';

export interface Announcement {
  readonly database: string;
  readonly dependsOn: LogIndex;
  /** The encoded changes, if they are small enough to be sent with the announcement. */
  readonly data: Uint8Array | undefined;
  /** The gids of the group's transactions. Undefined for a single transaction. */
  readonly members?: readonly Gid[] | undefined;
}

export interface GroupLimits {
  /** The maximum number of transactions, and of bytes of changes, in one group. */
  readonly members: number;
  readonly bytes: number;
  /** The longest time, in milliseconds, for which a new group waits for earlier groups to be decided or committed. */
  readonly maxDelay: number;
  /**
   * If more than this fraction of transactions lose a conflict, no groups are formed. A transaction holds its locks
   * while it waits for a group, which causes further conflicts.
   */
  readonly conflicts: number;
  /** While the proxy is mostly idle, up to this many transactions in progress do not wait for each other. */
  readonly overlapping?: number;
}

/**
 * The next group is delayed if more than this many of this node's entries are decided but not yet committed locally.
 */
const MAX_UNCOMMITTED = 1;
/**
 * Grouping stops when the conflict rate exceeds `GroupLimits.conflicts`. If fewer than this many transactions are in
 * progress, that limit is lowered in proportion.
 */
const MANY_CLIENTS = 8;

/** The proxy is mostly idle if it had no work for this share of an interval of at least this many milliseconds. */
const [IDLE_SHARE, IDLE_INTERVAL] = [0.85, 200];

export const GROUP_LIMITS: GroupLimits = {
  members: 128,
  bytes: 1024 * 1024,
  maxDelay: 100,
  conflicts: 0.15,
  overlapping: 3,
};

interface TrackedTransaction {
  readonly dependsOn: LogIndex;
  /** Set when the transaction is fully decoded, or earlier if it is announced to the peers while partly decoded. */
  changes: Announcement | undefined;
  /** Whether the transaction must stay out of groups. */
  alone: boolean;
  /** Whether the transaction has been announced, alone or in a group. */
  sent: boolean;
}

/**
 * Decides when this node announces its transactions to the peers for replay, and in which groups. A transaction is
 * tracked from `begin` until `release`.
 *
 * A decoded transaction is announced at once if all earlier announcements are decided, and few of them await their
 * local commit. Otherwise it waits, and the waiting transactions are later announced as one group. That group may also
 * wait until the previous group's clients send their next commits (returning-clients.ts). Groups therefore grow with
 * the load, and a single client never waits.
 */
export class Announcements {
  readonly #limits: GroupLimits;
  readonly #own = new Map<Gid, TrackedTransaction>();
  /** The announcements that have been sent, by the gid of the transaction or group. */
  readonly #sent = new Map<Gid, Announcement>();
  #ready: Gid[] = [];
  /** The undecided announcements that delay the next group, with the time at which each was sent. */
  readonly #undecided = new Map<Gid, number>();
  /** The log entries of this node's transactions that the local server has yet to commit. */
  readonly #uncommitted = new Set<LogIndex>();
  /** The time of the last announcement. */
  #lastSent = -Infinity;
  readonly #returning: ReturningClients;
  readonly #conflicts = new ConflictRate();
  #waitsUntil: number | undefined;
  #load = { now: 0, idle: 0, isLow: false };

  constructor(limits: GroupLimits) {
    this.#limits = limits;
    this.#returning = new ReturningClients(limits.maxDelay);
  }

  /** The time at which `next` must be called again even without an event. Undefined if no timer is needed. */
  get waitsUntil(): number | undefined {
    return this.#waitsUntil;
  }

  begin(gid: Gid, dependsOn: LogIndex): void {
    this.#own.set(gid, { dependsOn, changes: undefined, alone: false, sent: false });
  }

  /**
   * Marks a partly decoded transaction as announced, so that members can begin to fetch its changes. Returns false if
   * the transaction is unknown, or is already announced or fully decoded.
   */
  sendEarly(gid: Gid, database: string, now: number): boolean {
    const own = this.#own.get(gid);
    if (own === undefined || own.changes !== undefined) return false;
    own.changes = { database, dependsOn: own.dependsOn, data: undefined };
    own.alone = true;
    this.send(gid, now);
    return true;
  }

  /**
   * Records that a transaction is fully decoded, which can happen more than once. Returns false if the transaction is
   * no longer tracked.
   */
  complete(gid: Gid, database: string, data: Uint8Array | undefined, alone: boolean): boolean {
    const own = this.#own.get(gid);
    if (own === undefined) return false;
    if (own.changes === undefined) this.#ready.push(gid);
    own.changes = { database, dependsOn: own.dependsOn, data };
    own.alone = alone;
    if (this.#sent.has(gid)) this.#sent.set(gid, own.changes);
    return true;
  }

  /**
   * Returns the next transaction or group to announce, or undefined if nothing is due yet.
   *
   * - `canJoin` returns whether a transaction may be part of a group.
   * - `now` is the monotonic clock, and `idle` a clock that runs only while the process has no work.
   */
  next(canJoin: (gid: Gid) => boolean, now: number, idle = now): readonly Gid[] | undefined {
    this.#waitsUntil = undefined;
    if (this.#ready.length === 0) return undefined;
    if (this.#hasManyConflicts) return [this.#ready.shift()!];
    const alone = this.#ready.findIndex((gid) => this.#own.get(gid)?.alone === true || !canJoin(gid));
    if (alone !== -1) return this.#ready.splice(alone, 1);
    if (this.#mayOverlap(now, idle)) return this.#takeGroup();
    if (this.#mustWait(now)) return undefined;
    this.#waitsUntil = this.#returning.waitUntil(this.#ready.length, now, idle);
    return this.#waitsUntil === undefined ? this.#takeGroup() : undefined;
  }

  /** A group saves only processor time and flushes. A few clients that mostly wait for the network lack neither. */
  #mayOverlap(now: number, idle: number): boolean {
    const elapsed = now - this.#load.now;
    if (elapsed >= IDLE_INTERVAL) this.#load = { now, idle, isLow: idle - this.#load.idle >= IDLE_SHARE * elapsed };
    return this.#load.isLow && this.#own.size + this.#uncommitted.size <= (this.#limits.overlapping ?? 0);
  }

  /** Whether conflicts are too frequent for groups. With few clients, groups gain little, so the threshold is lower. */
  get #hasManyConflicts(): boolean {
    return this.#conflicts.value > this.#limits.conflicts * Math.min(1, this.#own.size / MANY_CLIENTS);
  }

  /**
   * Whether the next group must wait for earlier groups to be decided or committed. If commits are slower than
   * decisions, as on a slow disk, many small groups would only queue for the committer.
   */
  #mustWait(now: number): boolean {
    if (this.#uncommitted.size > MAX_UNCOMMITTED && now - this.#lastSent < this.#limits.maxDelay) return true;
    for (const since of this.#undecided.values()) if (now - since < this.#limits.maxDelay) return true;
    return false;
  }

  /** Removes and returns the ready transactions of one database, up to the limits of a group. */
  #takeGroup(): Gid[] {
    const database = this.#changes(this.#ready[0]).database;
    const taken: Gid[] = [];
    let bytes = 0;
    this.#ready = this.#ready.filter((gid) => {
      const { database: otherDatabase, data } = this.#changes(gid);
      const size = bytes + (data?.byteLength ?? 0);
      const fits = taken.length < this.#limits.members && (taken.length === 0 || size <= this.#limits.bytes);
      if (otherDatabase !== database || !fits) return true;
      bytes = size;
      taken.push(gid);
      return false;
    });
    return taken;
  }

  #changes(gid: Gid): Announcement {
    const changes = this.#own.get(gid)?.changes;
    if (changes === undefined) throw new Error(`the changes of ${gid} are not available on this node`);
    return changes;
  }

  /** Records that a transaction is announced alone, outside any group. */
  send(gid: Gid, now: number): void {
    const own = this.#own.get(gid);
    if (own?.changes === undefined) return;
    own.sent = true;
    this.#lastSent = now;
    this.#sent.set(gid, own.changes);
    if (!own.alone) this.#undecided.set(gid, now);
  }

  sendGroup(name: Gid, members: readonly Gid[], now: number): void {
    const all = members.map((gid) => this.#changes(gid));
    for (const gid of members) this.#own.get(gid)!.sent = true;
    this.#lastSent = now;
    const dependsOn = Math.max(...all.map((one) => one.dependsOn)) as LogIndex;
    this.#sent.set(name, { database: all[0].database, dependsOn, data: concatChanges(all), members });
    this.#undecided.set(name, now);
  }

  /** Records that a transaction is announced again, alone, after its group failed. Later groups do not wait for it. */
  sendAlone(gid: Gid): void {
    const own = this.#own.get(gid);
    if (own?.changes === undefined) return;
    this.#sent.set(gid, own.changes);
  }

  /** Records the COMMIT entry of one of this node's transactions or groups. Must be called before `release`. */
  decided(gid: Gid, index: LogIndex, now: number): void {
    this.#uncommitted.add(index);
    const members = this.#sent.get(gid)?.members?.length ?? 1;
    this.#conflicts.committed(members);
    const sentAt = this.#undecided.get(gid);
    if (sentAt === undefined) return;
    let count = members;
    for (const { sent } of this.#own.values()) if (!sent) count += 1;
    this.#returning.decided(Math.min(count, this.#limits.members), sentAt, now);
  }

  /** Records that one of this node's transactions has lost a conflict. */
  lostConflict(): void {
    this.#conflicts.lost();
  }

  /** Records that the local server has committed all entries up to `index`. */
  committed(index: LogIndex, now: number, idle = now): void {
    if (this.#uncommitted.size === 0) return;
    for (const one of this.#uncommitted) if (one <= index) this.#uncommitted.delete(one);
    if (this.#uncommitted.size === 0) this.#returning.committed(now, idle);
  }

  get(gid: Gid): Announcement | undefined {
    return this.#sent.get(gid);
  }

  /** Returns the gids of the announced transactions and groups. */
  gids(): Iterable<Gid> {
    return this.#sent.keys();
  }

  get size(): number {
    return this.#own.size;
  }

  release(gid: Gid): void {
    const own = this.#own.get(gid);
    if (own?.changes !== undefined && !own.sent) this.#ready = this.#ready.filter((one) => one !== gid);
    this.#own.delete(gid);
    this.#sent.delete(gid);
    this.#undecided.delete(gid);
  }
}

function concatChanges(all: readonly Announcement[]): Uint8Array | undefined {
  const parts = all.flatMap(({ data }) => (data === undefined ? [] : [data]));
  if (parts.length === 0) return undefined;
  const joined = new Uint8Array(parts.reduce((sum, part) => sum + part.byteLength, 0));
  let at = 0;
  for (const part of parts) {
    joined.set(part, at);
    at += part.byteLength;
  }
  return joined;
}
