import type { NodeId } from '../../../runtime/ids.ts';
import { Reservations } from './reservations.ts';
import { decodeTurn, encodeTurn, max, min, type Turn } from './turn.ts';
import { TURN_TIMES } from './types.ts';
import type { Description, Move, Moved, Position, Reservation, TurnRecord, Use, View } from './types.ts';

/** The fewest values that a parked node leaves to the others, and those that it leaves to a bulk statement. */
const [LEAST_ROOM, BULK_ROOM] = [256n, 1n << 18n];
/** A node gets a lane after it has taken this many values, or this many times the cache if that is more. */
const LANE_AFTER = { values: 256n, caches: 64n };
/** A lane has this many values for each that the node has taken, which limits the values that lanes skip. */
const LANE_FACTOR = 4n;
const LONGEST_LANE = 1n << 22n;

type Result = Exclude<Moved, string>;

export interface Surroundings {
  readonly self: NodeId;
  readonly view: () => View;
  readonly now: () => number;
  /** The setting `sequences.ordered`. */
  readonly keepsOrder: () => boolean;
}

/** One node's knowledge of one sequence. It decides where the server's sequence moves, and which values may commit. */
export class LocalSequence {
  readonly oid: number;
  readonly key: string;
  file: number;
  readonly reservations: Reservations;
  /** The transactions that began until this time may have values that another node has taken too. */
  lostAt = -Infinity;
  /** When the turn last showed that another node had taken values. */
  contendedAt = -Infinity;
  /** The time before which this node does not ask for the turn, because each request would skip values. */
  asksAt = -Infinity;
  /** How often a query has told the holder the server's position. */
  reads = 0;
  readonly #definition: Pick<Description, 'unit' | 'first' | 'last' | 'cache' | 'isCycle'>;
  readonly #node: Surroundings;
  /** A turn that has arrived, until the server has moved to its position. */
  #granted: TurnRecord | undefined;
  #held: Turn | undefined;
  /** Whether the server may have moved since `#held` was updated, other than by a running statement. */
  #isDirty = false;
  /** The statements admitted since the turn arrived. An older one may have seen an earlier turn's position. */
  #admitted = new WeakSet<object>();
  /** The highest position at which a commit has found the server since the turn arrived. */
  #located: Position | undefined;
  /** The position from which the server has last moved back. */
  #returnedFrom: Position | undefined;
  #released: TurnRecord | undefined;
  #serial = 0;
  #era = 0;
  /** Without the turn: where the server was left, and the position up to which its values were taken with the turn. */
  #expected: Position;
  #taken: Position | undefined;
  #parked: { readonly id: string; readonly count: bigint } | undefined;
  /** The highest spot that a reader may have seen, and the cluster's position when this node parked there. */
  #shown: { readonly at: Position; readonly from: Position } | undefined;
  /** The values that this node may take without the turn. It admits statements until they pass the middle. */
  #lane: { readonly middle: Position; readonly end: Position; isOpen: boolean } | undefined;
  /** The values that this node has taken since its last lane began. */
  #credit = 0n;
  /** The spots of other nodes that this node has crossed, each with the verdict at that time. */
  readonly #doubts = new Map<string, string>();

  constructor(oid: number, description: Description, node: Surroundings) {
    const { key, file, position, defined, reservation, isInUse } = description;
    [this.oid, this.key, this.file, this.#definition, this.#node] = [oid, key, file, description, node];
    this.reservations = new Reservations(description);
    this.update(description);
    const isFresh = defined !== undefined && reservation?.position === defined;
    this.#expected = isInUse && isFresh ? defined : position;
    if (isInUse && !isFresh) this.lostAt = node.now();
  }

  get isHeld(): boolean {
    return this.#held !== undefined;
  }

  get granted(): TurnRecord | undefined {
    return this.#granted;
  }

  get released(): TurnRecord | undefined {
    return this.#released;
  }

  get isParked(): boolean {
    return this.#parked !== undefined;
  }

  get hasLane(): boolean {
    return this.#lane !== undefined;
  }

  get hasOpenLane(): boolean {
    return this.#lane?.isOpen === true && !this.isOrdered;
  }

  get isCached(): boolean {
    return this.#definition.cache > 1n;
  }

  get isOrdered(): boolean {
    return !this.isCached && this.#node.keepsOrder();
  }

  /** Whether values beyond those of the held turn are reserved. */
  get hasSpareValues(): boolean {
    return this.#held !== undefined && this.reservations.remaining(this.#held.position, this.era) > 0n;
  }

  get era(): number {
    return this.#held?.era ?? this.#era;
  }

  get doubts(): string[] {
    return [...this.#doubts.keys()];
  }

  get #span(): bigint {
    const { first, last, unit } = this.#definition;
    return (last - first) / unit;
  }

  update({ file, reservation }: Description): void {
    this.file = file;
    this.reservations.learn(reservation, this.#node.now());
    // A new era follows setval(), which must also apply to the nodes with a lane.
    if (this.#lane !== undefined && (reservation?.era ?? 0) > this.#era) this.#lane.isOpen = false;
  }

  // ---- receiving the turn

  grant(record: TurnRecord): void {
    this.#granted = record;
  }

  /** Gives up a turn to whose position the server could not move. */
  decline(): TurnRecord {
    const record = this.#granted!;
    this.#granted = undefined;
    return record;
  }

  /** For an uncertain turn, the reservations must have been read after it arrived. */
  #grantedTurn(): Turn {
    const { state, isUncertain, serial } = this.#granted!;
    const known = state === undefined ? undefined : decodeTurn(state);
    if (known !== undefined && isUncertain !== true) return known;
    const reserved = this.reservations.committed;
    const era = Math.max(known?.era ?? 0, reserved?.era ?? 0);
    const positions = [reserved?.position, known?.era === era ? known.position : undefined].flatMap((one) => one ?? []);
    const position = positions.length === 0 ? this.#expected : max(...positions);
    return { position, era, count: 0n, room: 0n, verdict: `${this.#node.view().id} ${serial}`, spots: [] };
  }

  /** Returns the move to the position of the granted turn. Undefined means that the turn needs none, and is held. */
  beginAcquiring(): Move | undefined {
    const { position } = this.#grantedTurn();
    const { oid, file } = this;
    if (this.#lane !== undefined) return position === this.#lane.end ? { oid, file } : { oid, file, to: position };
    if (position !== this.#expected || this.isParked)
      return { oid, file, from: this.#expected, to: position, floor: position };
    this.#hold({ before: position, after: position, isInUse: false });
    return undefined;
  }

  acquired(result: Result): void {
    this.reads += 1;
    if (result.after < result.before) this.#returnedFrom = result.before;
    this.#hold(result);
  }

  #hold({ before, after, isInUse }: Result): void {
    const turn = this.#grantedTurn();
    const [parked, lane, now] = [this.#parked, this.#lane, this.#node.now()];
    this.#serial = this.#granted!.serial;
    [this.#granted, this.#released, this.#parked, this.#lane, this.#held] = [
      undefined,
      undefined,
      undefined,
      undefined,
      turn,
    ];
    turn.era = Math.max(turn.era, this.reservations.committed?.era ?? 0);
    if (turn.position !== (lane?.end ?? this.#taken)) this.contendedAt = now;
    const spot = turn.spots.find(({ id }) => id === parked?.id);
    turn.spots = turn.spots.filter((one) => one !== spot);
    this.resolveDoubts();
    if (parked !== undefined) turn.room = max((3n * turn.room) / 4n, 4n * (turn.count - parked.count));
    if (lane !== undefined) this.#credit += this.#valuesBetween(this.#expected, before);
    // These values were taken without the turn. They are valid if no other node has taken them too.
    const from = lane?.end ?? this.#expected;
    if (lane === undefined ? before !== from : before > from) {
      if (spot === undefined) {
        if ((before < from || turn.position > from) && (isInUse || this.isCached)) this.lostAt = now;
      } else if (before > (spot.crossedAt ?? before)) turn.verdict = `${spot.id} ${this.#serial}`;
      if (spot !== undefined) this.asksAt = now + TURN_TIMES.visit;
      this.#cross(from, before);
      turn.count += this.#valuesBetween(from, before);
    }
    // After setval() has moved the sequence back, a later value may be below a position that was read.
    if (this.#shown !== undefined && after < this.#shown.from) this.#shown = undefined;
    turn.position = after;
    [this.#isDirty, this.#located, this.#admitted] = [before !== from, undefined, new WeakSet()];
  }

  /** Forgets the spots of former members, and ends the doubts about spots that are gone. */
  resolveDoubts(): void {
    const turn = this.#held;
    if (turn === undefined) return;
    const { members } = this.#node.view();
    turn.spots = turn.spots.filter(({ node, epoch }) => members.get(node) === epoch);
    for (const [id, verdict] of this.#doubts) {
      if (turn.spots.some((spot) => spot.id === id)) continue;
      this.#doubts.delete(id);
      if (verdict !== turn.verdict) this.lostAt = this.#node.now();
    }
  }

  /** Records that this node has taken the values after `from`, up to `to`. Parked nodes may have taken them too. */
  #cross(from: Position, to: Position): void {
    const turn = this.#held!;
    for (const spot of turn.spots) {
      if (to <= spot.at || to <= from) continue;
      spot.crossedAt = min(spot.crossedAt ?? to, max(from, spot.at));
      if (!this.#doubts.has(spot.id)) this.#doubts.set(spot.id, turn.verdict);
    }
  }

  #valuesBetween(from: Position, to: Position): bigint {
    return max(0n, (to - from + 1n) / this.#definition.unit);
  }

  // ---- holding the turn

  /** Makes the release read the server's position. */
  mayHaveMoved(): void {
    this.#isDirty = true;
  }

  admit(statement: object): void {
    this.#admitted.add(statement);
  }

  /** `use` says where the server was after the statement. If all statements say so, the release needs no query. */
  ended(statement: object, use: Use | undefined): void {
    if (this.#held === undefined) return;
    if (use?.file !== this.file || this.#mayHaveReturned(use) || !this.#admitted.has(statement)) this.mayHaveMoved();
    else if (!this.#isDirty && use.position > this.#held.position) this.#observe(use.position);
  }

  #mayHaveReturned({ wasSet }: Use): boolean {
    return wasSet || this.#definition.isCycle;
  }

  /** Whether a bulk statement is unlikely to reach a parked node. If not, that node is asked to leave more room. */
  makeRoomForBulk(): boolean {
    const turn = this.#held!;
    const room = min(BULK_ROOM, this.#span / 16_384n);
    if (turn.spots.every(({ at }) => at - turn.position >= (room / 2n) * this.#definition.unit)) return true;
    turn.room = max(turn.room, (3n * room) / 2n);
    return false;
  }

  #observe(position: Position): void {
    const turn = this.#held!;
    const values = this.#valuesBetween(turn.position, position);
    this.#cross(turn.position, position);
    turn.count += values;
    this.#credit += values;
    turn.position = position;
  }

  /** The held turn's position, unless a reader may have seen a higher one. An era then begins there. */
  get positionForReaders(): Position | undefined {
    const position = this.#held?.position;
    return position === undefined || position < (this.#shown?.at ?? position) ? undefined : position;
  }

  /** Returns the move that precedes an era. */
  moveForEra(): Move {
    return { oid: this.oid, file: this.file, floor: this.#shown?.at };
  }

  /**
   * Begins an era at the server's position, which allows a lower reservation. `isExact` reserves no further value.
   * Returns the reservation to commit.
   */
  beginEra({ before, after }: Result, isExact: boolean): Reservation {
    // The distance that setval() has covered does not count as values taken.
    const [turn, credit] = [this.#held!, this.#credit];
    const { count } = turn;
    this.reads += 1;
    this.#observe(before);
    [turn.count, turn.position, this.#credit, this.#shown] = [count, after, credit, undefined];
    if (after !== before) this.mayHaveMoved();
    const era = ++turn.era;
    return isExact ? { era, position: after } : this.reservations.next(after, era, this.#node.now());
  }

  /** Whether a transaction that has found the server at this position must begin an era before it commits. */
  needsEra(position: Position, wasSet: boolean): boolean {
    if (wasSet) return !this.isOrdered || this.reservations.isExcessive(position, this.era);
    if (!this.#definition.isCycle || !this.reservations.isExcessive(position, this.era)) return false;
    return 2n * this.reservations.remaining(position, this.era) > this.#span;
  }

  // ---- releasing the turn

  /** Returns the move that precedes the release, if it needs one. With `parks`, statements continue without the turn. */
  beginReleasing(parks: boolean): Move | undefined {
    const { oid, file } = this;
    const { position, spots, room: asked, era } = this.#held!;
    const isKnown = !this.#isDirty && (this.#located ?? position) <= position;
    if (!parks) return isKnown ? undefined : { oid, file };
    const usual = max(LEAST_ROOM, asked, this.reservations.remaining(position, era));
    const ahead = min(usual, this.#span / 256n) * this.#definition.unit;
    const floor = spots.length === 0 ? undefined : max(...spots.map(({ at }) => at)) + ahead;
    return { oid, file, floor, ahead };
  }

  release(result: Result | undefined, running: { readonly isRead: boolean } | undefined): TurnRecord {
    const turn = this.#held!;
    const { before, after } = result ?? { before: turn.position, after: turn.position };
    const { self } = this.#node;
    const { id: view, members } = this.#node.view();
    this.#observe(before);
    this.#serial += 1;
    [this.#held, this.#era, this.#taken, this.#expected] = [undefined, turn.era, before, after];
    if (after !== before) {
      this.#parked = { id: `${self} ${view} ${this.#serial}`, count: turn.count };
      turn.spots.push({ id: this.#parked.id, node: self, epoch: members.get(self)!, at: after });
      if (running?.isRead === true && !this.#definition.isCycle)
        this.#shown = { at: max(after, this.#shown?.at ?? after), from: before };
    } else if (running === undefined && turn.spots.length === 0) this.#leaveLane(turn);
    return (this.#released = { key: this.key, serial: this.#serial, view, state: encodeTurn(turn) });
  }

  #leaveLane(turn: Turn): void {
    const { unit, last, cache } = this.#definition;
    const least = max(LANE_AFTER.values, LANE_AFTER.caches * cache);
    const values = min(LANE_FACTOR * this.#credit, LONGEST_LANE, (last - turn.position) / unit / 64n);
    if (this.isOrdered || values < LANE_FACTOR * least) return;
    const start = turn.position | 1n;
    turn.position = start + values * unit;
    this.#lane = { middle: start + (values / 2n) * unit, end: turn.position, isOpen: true };
    this.#credit = 0n;
  }

  // ---- without the turn

  /** Returns the move of an idle server to the reservation, so that its dumps and standbys repeat no value. */
  beginFollowing(): Move | undefined {
    const to = this.reservations.committed?.position;
    const isIdle = (this.#held ?? this.#granted ?? this.#parked ?? this.#lane) === undefined;
    return isIdle && to !== undefined && to !== this.#expected
      ? { oid: this.oid, file: this.file, from: this.#expected, to }
      : undefined;
  }

  /** Returns false if the server is still behind, because a session has taken values without the turn. */
  followed({ before, after, isInUse }: Result): boolean {
    const hasMoved = before !== after;
    if (!hasMoved && before >= this.reservations.committed!.position) return true;
    // The values of an open transaction may still prove valid.
    if (!hasMoved && isInUse) return false;
    if (before !== this.#expected && (isInUse || this.isCached)) this.lostAt = this.#node.now();
    this.#expected = after;
    return hasMoved;
  }

  /** Whether a probe may have read its position just before the server moved back, so that no value lies there. */
  mayBeOutdated({ position }: Use): boolean {
    return this.#held !== undefined && position === this.#returnedFrom && position > this.#held.position;
  }

  /** Limits the position of a probe to the held turn's, which must have been read after the probe. */
  limit(use: Use): Use {
    if (this.#held === undefined || this.#mayHaveReturned(use)) return use;
    return { ...use, position: min(use.position, this.#held.position) };
  }

  /**
   * Takes the position at which a committing transaction has found the server. Returns the position up to which its
   * values may lie, or 'none' if it can have none. Returns 'unknown' if only the turn can tell whether they are valid.
   */
  locate(use: Use): Position | 'none' | 'unknown' {
    const { position } = use;
    if (use.wasSet) this.#shown = undefined;
    if (this.#held !== undefined) {
      if (this.#mayHaveReturned(use)) this.mayHaveMoved();
      this.#located = max(this.#located ?? position, position);
      this.#cross(this.#held.position, position);
      return position;
    }
    const lane = this.#lane;
    if (lane !== undefined) {
      lane.isOpen &&= position <= lane.middle;
      return position <= lane.end ? position : 'unknown';
    }
    if (position === this.#expected) return this.#taken ?? 'none';
    return this.#taken !== undefined && position <= min(this.#taken, this.#expected) ? position : 'unknown';
  }
}
