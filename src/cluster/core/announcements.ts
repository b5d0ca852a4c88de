import type { Gid, LogIndex } from '../../runtime/ids.ts';
import { ConflictShare } from './conflict-share.ts';
import { ReturningClients } from './returning-clients.ts';

export interface Announcement {
  readonly database: string;
  readonly dependsOn: LogIndex;
  /** The changes themselves, when they are small enough to travel at once. */
  readonly data: Uint8Array | undefined;
  /** Of a group: the names of its transactions. */
  readonly members?: readonly Gid[] | undefined;
}

export interface GroupLimits {
  /** Transactions, and bytes of changes, that one group may have. */
  readonly members: number;
  readonly bytes: number;
  /** Milliseconds for which what was sent holds back what comes after it. */
  readonly patience: number;
  /** Share of lost conflicts above which each goes at once: whoever waits with its locks meets more of them. */
  readonly conflicts: number;
}

/** Own entries that may wait for their commit when the next group goes. */
const MAX_UNDONE = 1;
/** Own transactions under way from which on all of `GroupLimits.conflicts` is put up with. */
const MANY_CLIENTS = 8;

export const GROUP_LIMITS: GroupLimits = { members: 128, bytes: 1024 * 1024, patience: 100, conflicts: 0.15 };

interface Own {
  readonly dependsOn: LogIndex;
  /** Undefined until the decoder has all of it, or it is sent early. */
  changes: Announcement | undefined;
  /** Not with others in a group. */
  alone: boolean;
  /** It was sent, by itself or in a group. */
  sent: boolean;
}

/**
 * This node's own transactions on their way to the members, from `begin` until the coordinator releases them. What
 * comes out of the WAL while nothing of this node waits for its decision, and little for its commit, goes at once; what
 * comes meanwhile waits, and then goes as one group, with the clients of the group before if they come back
 * (returning-clients.ts). So groups are as large as the load makes them, and a single client never waits.
 */
export class Announcements {
  readonly #limits: GroupLimits;
  readonly #own = new Map<Gid, Own>();
  /** Under the name under which the members know it: a transaction's, or a group's. */
  readonly #sent = new Map<Gid, Announcement>();
  #ready: Gid[] = [];
  /** What holds back others, and since when. */
  readonly #underWay = new Map<Gid, number>();
  /** Log entries with own transactions that are not committed here. */
  readonly #undone = new Set<LogIndex>();
  /** When something was sent last. */
  #lastSent = -Infinity;
  readonly #returning: ReturningClients;
  readonly #conflicts = new ConflictShare();
  #waitsUntil: number | undefined;

  constructor(limits: GroupLimits) {
    this.#limits = limits;
    this.#returning = new ReturningClients(limits.patience);
  }

  /** When to ask for `next` again if nothing happens before; undefined where its last answer waits for no such time. */
  get waitsUntil(): number | undefined {
    return this.#waitsUntil;
  }

  begin(gid: Gid, dependsOn: LogIndex): void {
    this.#own.set(gid, { dependsOn, changes: undefined, alone: false, sent: false });
  }

  /** The members may fetch what the decoder has of it so far. False when they know of it already. */
  sendEarly(gid: Gid, database: string, now: number): boolean {
    const own = this.#own.get(gid);
    if (own === undefined || own.changes !== undefined) return false;
    own.changes = { database, dependsOn: own.dependsOn, data: undefined };
    own.alone = true;
    this.send(gid, now);
    return true;
  }

  /** The decoder has all of it, maybe once more. False when nobody waits for it any more. */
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
   * What goes to the members next, as one; undefined when nothing is ready, or what is has to wait. `canJoin`: whether
   * a transaction may go with others; undefined: none may. `now` and `idle` are those of `NodeCore.step`.
   */
  next(canJoin: ((gid: Gid) => boolean) | undefined, now: number, idle = now): readonly Gid[] | undefined {
    this.#waitsUntil = undefined;
    if (this.#ready.length === 0) return undefined;
    if (canJoin === undefined || this.#hasManyConflicts) return [this.#ready.shift()!];
    const alone = this.#ready.findIndex((gid) => this.#own.get(gid)?.alone === true || !canJoin(gid));
    if (alone !== -1) return this.#ready.splice(alone, 1);
    if (this.#isHeldBack(now)) return undefined;
    this.#waitsUntil = this.#returning.waitUntil(this.#ready.length, now, idle);
    return this.#waitsUntil === undefined ? this.#takeGroup() : undefined;
  }

  /** Few clients gain little by a group, so for them fewer conflicts are too many. */
  get #hasManyConflicts(): boolean {
    return this.#conflicts.value > this.#limits.conflicts * Math.min(1, this.#own.size / MANY_CLIENTS);
  }

  /** Where commits take longer than decisions, as on a slow disk, many small groups would only stand in line. */
  #isHeldBack(now: number): boolean {
    if (this.#undone.size > MAX_UNDONE && now - this.#lastSent < this.#limits.patience) return true;
    for (const since of this.#underWay.values()) if (now - since < this.#limits.patience) return true;
    return false;
  }

  /** All of one database, as far as a group may have them. */
  #takeGroup(): Gid[] {
    const database = this.#changes(this.#ready[0]).database;
    const taken: Gid[] = [];
    let bytes = 0;
    this.#ready = this.#ready.filter((gid) => {
      const { database: its, data } = this.#changes(gid);
      const size = bytes + (data?.byteLength ?? 0);
      const fits = taken.length < this.#limits.members && (taken.length === 0 || size <= this.#limits.bytes);
      if (its !== database || !fits) return true;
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

  /** It goes to the members now, under its own name. */
  send(gid: Gid, now: number): void {
    const own = this.#own.get(gid);
    if (own?.changes === undefined) return;
    own.sent = true;
    this.#lastSent = now;
    this.#sent.set(gid, own.changes);
    if (!own.alone) this.#underWay.set(gid, now);
  }

  sendGroup(name: Gid, members: readonly Gid[], now: number): void {
    const all = members.map((gid) => this.#changes(gid));
    for (const gid of members) this.#own.get(gid)!.sent = true;
    this.#lastSent = now;
    const dependsOn = Math.max(...all.map((one) => one.dependsOn)) as LogIndex;
    this.#sent.set(name, { database: all[0].database, dependsOn, data: join(all), members });
    this.#underWay.set(name, now);
  }

  /** Its group is no more: it goes on by itself, and holds back nobody. */
  sendAlone(gid: Gid): void {
    const own = this.#own.get(gid);
    if (own?.changes === undefined) return;
    this.#sent.set(gid, own.changes);
  }

  /** The log commits a transaction or a group of this node's with this entry. To be called before it is released. */
  decided(gid: Gid, index: LogIndex, now: number): void {
    this.#undone.add(index);
    const members = this.#sent.get(gid)?.members?.length ?? 1;
    this.#conflicts.committed(members);
    const sentAt = this.#underWay.get(gid);
    if (sentAt === undefined) return;
    let count = members;
    for (const { sent } of this.#own.values()) if (!sent) count += 1;
    this.#returning.decided(Math.min(count, this.#limits.members), sentAt, now);
  }

  /** A transaction of this node's has lost a conflict. */
  lost(): void {
    this.#conflicts.lost();
  }

  /** All entries up to this one are committed here. */
  committed(index: LogIndex, now: number, idle = now): void {
    if (this.#undone.size === 0) return;
    for (const one of this.#undone) if (one <= index) this.#undone.delete(one);
    if (this.#undone.size === 0) this.#returning.committed(now, idle);
  }

  get(gid: Gid): Announcement | undefined {
    return this.#sent.get(gid);
  }

  /** All that the members have been sent. */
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
    this.#underWay.delete(gid);
  }
}

function join(all: readonly Announcement[]): Uint8Array | undefined {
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
