import { SequenceCatalog } from './catalog.ts';
import { TurnMover, type MoverEffects, type MoverUsers } from './mover.ts';
import type { LocalSequence, Surroundings } from './sequence.ts';
import { needsAll, TURN_TIMES } from './types.ts';
import type { Commit, FromArbiter, Need, Position, Reservation, TurnEnvelope, Use } from './types.ts';

export interface TurnEffects extends MoverEffects {
  /** Commits reservations on all nodes, and reports whether that has succeeded. */
  reserve(
    reservations: readonly (Reservation & { readonly oid: number; readonly key: string })[],
    answer: (isCommitted: boolean) => void,
  ): void;
  count(event: 'received' | 'parked' | 'lost'): void;
}

/** A statement that waits for its turns, or runs. */
export interface Statement {
  readonly need: Need;
  readonly admit: () => void;
  /** When it began to wait, and then to run. */
  since: number;
  /** The mover's counters when it began to wait. */
  readonly described: number;
  readonly allGranted: number;
}

/** A use of a sequence that has yet to be found valid and reserved. */
interface OpenUse {
  readonly use: Use;
  described?: number;
  /** The sequence's `reads` when the use was first judged. */
  reads?: number;
  /** Once the values are located: the position up to which they lie, and the doubts that concern them. */
  found?: { readonly position: Position; readonly doubts: readonly string[] };
  /** The era that a new one must replace first. */
  replacedEra?: number;
}

/** A position that a statement may have read without the turn. The cluster must continue after it. */
interface ShownPosition {
  readonly sequence: LocalSequence;
  /** The sequence's entry in the mover's `shown`, and when the reader ended. */
  readonly shownAt: number;
  readonly since: number;
  /** The cluster's position, once that is at least as high. */
  reached?: Position | undefined;
}

/** A transaction that waits for the verdict on its values. */
export interface Check {
  readonly commit: Commit;
  readonly since: number;
  open: readonly OpenUse[];
  readonly shown: readonly ShownPosition[];
  /** `lost` is the OID of a sequence whose values must not commit. */
  readonly answer: (lost: number | undefined) => void;
}

/**
 * The turns at the sequences of one database on one node, during one epoch (docs/internals/sequences.md). It admits
 * statements, and checks at COMMIT that their values are unique and reserved.
 */
export class DatabaseTurns {
  readonly #node: Surroundings;
  readonly #effects: TurnEffects;
  readonly #catalog: SequenceCatalog;
  readonly #mover: TurnMover;
  readonly #waiting = new Set<Statement>();
  readonly #running = new Set<Statement>();
  readonly #checks = new Set<Check>();
  readonly #shown = new Set<ShownPosition>();
  #toReserve = new Map<LocalSequence, Reservation>();
  #reserving: ReadonlyMap<LocalSequence, Reservation> | undefined;
  /** When a reservation last failed. */
  #failedAt = -Infinity;
  /** The sequences with a large reservation, each with its last use and the position then. */
  readonly #busy = new Map<LocalSequence, { readonly at: number; readonly position: Position }>();
  #retryAt = Infinity;

  constructor(node: Surroundings, effects: TurnEffects, cachesLostAt = -Infinity) {
    [this.#node, this.#effects] = [node, effects];
    this.#catalog = new SequenceCatalog(node, cachesLostAt);
    this.#mover = new TurnMover(this.#catalog, node, effects, {
      running: () => this.#runningAt(),
      hasWaiters: () => this.#waiting.size + this.#checks.size + this.#shown.size > 0,
      serve: () => this.#serve(),
      reserve: (sequence, reservation) => this.#toReserve.set(sequence, reservation),
      count: (event) => effects.count(event),
    });
  }

  /** When `advance` must be called next. */
  get wakeAt(): number {
    let at = Math.min(this.#mover.wakeAt, this.#retryAt);
    for (const use of this.#busy.values()) at = Math.min(at, use.at + TURN_TIMES.idle);
    return this.#toReserve.size > 0 && this.#reserving === undefined ? Math.min(at, this.#reserveAt) : at;
  }

  get #reserveAt(): number {
    return this.#failedAt + 5 * TURN_TIMES.retry;
  }

  get isSettled(): boolean {
    return this.#mover.isIdle && this.#toReserve.size === 0 && this.#reserving === undefined;
  }

  /** `admit` is called once the statement may run, which can be before this method returns. `end` must follow. */
  begin(need: Need, admit: () => void): Statement {
    const { descriptions, allGranted } = this.#mover;
    const statement = { need, admit, since: this.#node.now(), described: descriptions.begun, allGranted };
    if (needsAll(need)) this.#catalog.describeAll();
    for (const oid of need.oids) if (this.#catalog.find(oid) === undefined) this.#catalog.describe(oid);
    this.#waiting.add(statement);
    this.advance();
    return statement;
  }

  check(commit: Commit, answer: Check['answer']): Check {
    const shown = commit.hasRead ? this.#keepShown(commit.since, () => true) : [];
    const check = { commit, answer, shown, since: this.#node.now(), open: commit.uses.map((use) => ({ use })) };
    // An ALTER SEQUENCE keeps the server's position, which must therefore be beyond the values of all nodes.
    const stale = commit.altered.find((oid) => {
      const sequence = this.#catalog.lastKnown(oid);
      return sequence?.isHeld !== true && sequence?.isParked !== true;
    });
    if (stale !== undefined) this.#answer(check, stale);
    else this.#checks.add(check);
    this.advance();
    return check;
  }

  /** `uses` has positions at which the server was after the statement. */
  end(ended: Statement | Check, uses: readonly Use[] = []): void {
    if ('commit' in ended) this.#checks.delete(ended);
    else if (this.#running.delete(ended)) this.#statementEnded(ended, uses);
    else if (this.#waiting.delete(ended)) this.advance();
  }

  #statementEnded(statement: Statement, uses: readonly Use[]): void {
    const { need, since } = statement;
    const byOid = new Map(uses.map((use) => [use.oid, use]));
    const used = needsAll(need) ? this.#catalog.all : need.oids.flatMap((oid) => this.#catalog.lastKnown(oid) ?? []);
    for (const sequence of used) sequence.ended(statement, byOid.get(sequence.oid));
    if (this.#mover.shown.size > 0) this.#keepShown(since, ({ oid }) => need.readsAny || need.read.has(oid));
    if (this.#mover.recalled.size + this.#shown.size > 0) this.advance();
  }

  onMessage(message: TurnEnvelope<FromArbiter>): void {
    this.#mover.onMessage(message);
    this.advance();
  }

  onViewChanged(): void {
    this.#mover.onViewChanged();
    this.advance();
  }

  /** Called when a transaction has changed the reservations or definitions of the named sequences, or of any. */
  changed(names: readonly string[] | undefined): void {
    this.#catalog.changed(names);
    this.#mover.changed();
  }

  /** Reduces the reservations to the values that were taken, so that the others skip none when this node has left. */
  reserveExactly(): void {
    for (const sequence of this.#catalog.all)
      if (sequence.isHeld && sequence.hasSpareValues) this.#mover.beginEra(sequence, true);
    this.advance();
  }

  /** Ends the epoch. The waiting statements are admitted without a turn, so nothing that they take can commit. */
  close(): void {
    for (const statement of this.#waiting) statement.admit();
    for (const check of this.#checks) this.#answer(check, check.open.at(0)?.use.oid ?? check.shown[0].sequence.oid);
    this.#waiting.clear();
  }

  advance(): void {
    const now = this.#node.now();
    for (const [sequence, { at, position }] of this.#busy) {
      if (now < at + TURN_TIMES.idle) continue;
      this.#busy.delete(sequence);
      if (sequence.isHeld && sequence.reservations.isExcessive(position, sequence.era)) this.#mover.beginEra(sequence);
    }
    // While the mover works, the statements that need no move must not wait for it.
    if (!this.#mover.isIdle) this.#serve();
    this.#mover.advance();
  }

  #serve(): void {
    this.#retryAt = Infinity;
    for (const shown of this.#shown) if (this.#isKept(shown)) this.#shown.delete(shown);
    for (const check of this.#checks) this.#judge(check);
    if (!this.#catalog.hasDue && this.#mover.descriptions.begun === this.#mover.descriptions.ended)
      for (const statement of this.#waiting) this.#tryToAdmit(statement);
    this.#reserve();
  }

  // ---- statements

  #runningAt(): ReturnType<MoverUsers['running']> {
    const named = new Map<number, number>();
    const [taken, read] = [new Set<number>(), new Set<number>()];
    let [anySince, takesAny, readsAny] = [-Infinity, false, false];
    // The statements are in the order in which they began.
    for (const { need, since } of this.#running) {
      if (needsAll(need)) anySince = since;
      takesAny ||= need.takesAny;
      readsAny ||= need.readsAny;
      for (const oid of need.oids) {
        named.set(oid, since);
        if (need.read.has(oid)) read.add(oid);
        if (need.read.get(oid) !== false) taken.add(oid);
      }
    }
    return ({ oid }) => {
      const since = Math.max(anySince, named.get(oid) ?? -Infinity);
      if (since === -Infinity) return undefined;
      const isTaken = taken.has(oid) || (takesAny && named.has(oid));
      return { since, takes: isTaken ? 'named' : takesAny ? 'any' : 'none', isRead: readsAny || read.has(oid) };
    };
  }

  #tryToAdmit(statement: Statement): void {
    const { need, since } = statement;
    const now = this.#node.now();
    const [isPatient, isAll] = [now - since < TURN_TIMES.lockWait, needsAll(need)];
    const sequences = isAll ? [...this.#catalog.all] : [];
    for (const oid of isAll ? [] : need.oids) {
      const found = this.#catalog.find(oid);
      const known = this.#catalog.lastKnown(oid);
      if (known !== undefined) sequences.push(known);
      else if (found !== 'absent' && isPatient) return this.#describeAgain(oid, statement.described);
    }
    const { moving, recalled, skipped, allGranted } = this.#mover;
    const needed = sequences.filter((one) => {
      if (one.granted !== undefined && !moving.has(one)) return !isAll && isPatient;
      if (isAll) return one.isHeld || allGranted === statement.allGranted || !skipped.has(one.key);
      return need.isExact || !one.hasOpenLane || moving.has(one);
    });
    const missing = needed.filter((one) => !one.isHeld || recalled.has(one));
    if (missing.length > 0) return this.#ask(missing, isAll ? undefined : needed);
    if (needed.some((one) => moving.has(one))) return;
    const hasRoom = !need.isBulk || needed.filter((one) => !one.makeRoomForBulk()).length === 0;
    if (!hasRoom && isPatient) return this.#retryIn(TURN_TIMES.retry);
    for (const sequence of needed) sequence.admit(statement);
    statement.since = now;
    this.#waiting.delete(statement);
    this.#running.add(statement);
    statement.admit();
  }

  /** Asks for `together`, or for all turns, unless the missing ones have arrived or must wait for their next visit. */
  #ask(missing: readonly LocalSequence[], together: readonly LocalSequence[] | undefined): void {
    if (missing.every(({ granted }) => granted !== undefined)) return this.#retryIn(TURN_TIMES.retry);
    const now = this.#node.now();
    const delayed = missing.find(({ asksAt }) => asksAt > now);
    if (delayed !== undefined) this.#retryIn(delayed.asksAt - now);
    else this.#mover.want(together ?? missing, together === undefined);
  }

  /** Describes a sequence at once if that has not happened since the count was `described`, or else after a pause. */
  #describeAgain(oid: number, described: number): void {
    const now = this.#node.now();
    if (this.#mover.descriptions.begun > described && now < this.#mover.describedAt + TURN_TIMES.retry)
      this.#retryIn(TURN_TIMES.retry);
    else this.#catalog.describe(oid);
  }

  #retryIn(delay: number): void {
    this.#retryAt = Math.min(this.#retryAt, this.#node.now() + delay);
  }

  // ---- positions that were read without the turn

  /** Makes the cluster continue after the positions that a reader may have seen since it began. */
  #keepShown(began: number, isRead: (sequence: LocalSequence) => boolean): ShownPosition[] {
    const since = this.#node.now();
    const found = [...this.#mover.shown].flatMap(([sequence, shownAt]) =>
      shownAt >= began && isRead(sequence) ? { sequence, shownAt, since } : [],
    );
    for (const shown of found) this.#shown.add(shown);
    return found;
  }

  #isKept(shown: ShownPosition): boolean {
    const { sequence, shownAt, since } = shown;
    if (this.#catalog.lastKnown(sequence.oid) !== sequence) return true;
    if (shown.reached === undefined) {
      if (this.#mover.moving.has(sequence)) return false;
      // The reader's own transaction may have the lock, to give the sequence a new position or to drop it.
      if (this.#mover.locked.has(sequence) && this.#node.now() - since >= TURN_TIMES.lockWait) return true;
      shown.reached = sequence.positionForReaders;
    }
    if (shown.reached === undefined) {
      if (sequence.isHeld) this.#mover.beginEra(sequence);
      else this.#ask([sequence], [sequence]);
      return false;
    }
    if (!this.#isReserved(sequence, shown.reached)) return this.#failedAt - since >= TURN_TIMES.reserving;
    if (this.#mover.shown.get(sequence) === shownAt) this.#mover.shown.delete(sequence);
    return true;
  }

  // ---- commits

  #judge(check: Check): void {
    const open: OpenUse[] = [];
    for (const one of check.open) {
      const verdict = this.#verdictOn(one, check);
      if (verdict === 'lost') return this.#answer(check, one.use.oid);
      if (verdict === 'open') open.push(one);
    }
    check.open = open;
    if (open.length === 0 && !check.shown.some((one) => this.#shown.has(one))) this.#answer(check, undefined);
  }

  #answer(check: Check, lost: number | undefined): void {
    this.#checks.delete(check);
    if (lost !== undefined) this.#effects.count('lost');
    check.answer(lost);
  }

  #verdictOn(open: OpenUse, { commit, since }: Check): 'valid' | 'lost' | 'open' {
    const { oid, file, wasSet } = open.use;
    const sequence = this.#catalog.lastKnown(oid);
    const isOverdue = this.#node.now() - since >= TURN_TIMES.lockWait;
    if (sequence?.file !== file) {
      open.described ??= this.#mover.descriptions.begun;
      const found = this.#mover.descriptions.ended > open.described ? this.#catalog.find(oid) : undefined;
      if (found === 'absent') return 'valid';
      if (found !== undefined && (found !== 'locked' || isOverdue)) return 'lost';
      if (this.#mover.descriptions.begun === this.#mover.descriptions.ended) this.#describeAgain(oid, open.described);
      return 'open';
    }
    if (sequence.lostAt >= (sequence.isCached ? commit.cachedSince : commit.since)) return 'lost';
    if (this.#mover.moving.has(sequence)) return 'open';
    if (wasSet && sequence.hasLane) return 'lost';
    if (open.found === undefined) {
      const wasRead = sequence.reads > (open.reads ??= sequence.reads);
      const mustWait = sequence.isHeld ? !wasRead && !isOverdue && sequence.mayBeOutdated(open.use) : wasSet;
      const located = mustWait ? 'unknown' : sequence.locate(wasRead ? sequence.limit(open.use) : open.use);
      if (located === 'none') return 'valid';
      if (located !== 'unknown') open.found = { position: located, doubts: sequence.doubts };
      if (located !== 'unknown' && sequence.needsEra(located, wasSet)) open.replacedEra = sequence.era;
    }
    const needsEra = open.replacedEra === sequence.era;
    if (open.found === undefined || needsEra || open.found.doubts.some((id) => sequence.doubts.includes(id))) {
      if (isOverdue && open.found === undefined && sequence.granted !== undefined) return 'lost';
      if (!sequence.isHeld) this.#ask([sequence], [sequence]);
      else if (needsEra || open.found === undefined) this.#mover.beginEra(sequence);
      return 'open';
    }
    if (this.#isReserved(sequence, open.found.position)) return 'valid';
    return this.#failedAt - since >= TURN_TIMES.reserving ? 'lost' : 'open';
  }

  #isReserved(sequence: LocalSequence, position: Position): boolean {
    const { reservations, era } = sequence;
    const now = this.#node.now();
    if (sequence.isOrdered && reservations.isExcessive(position, era)) this.#busy.set(sequence, { at: now, position });
    if (!reservations.isDue(position, era)) return true;
    const isReserved = reservations.remaining(position, era) >= 0n;
    const begun = this.#toReserve.get(sequence) ?? this.#reserving?.get(sequence);
    const isBegun = begun !== undefined && begun.era >= era && begun.position >= position;
    if (!isBegun && (!isReserved || sequence.isHeld))
      this.#toReserve.set(sequence, reservations.next(position, era, now));
    return isReserved;
  }

  #reserve(): void {
    if (this.#toReserve.size === 0 || this.#reserving !== undefined || this.#node.now() < this.#reserveAt) return;
    const reserving = (this.#reserving = this.#toReserve);
    this.#toReserve = new Map();
    const list = Array.from(reserving, ([{ oid, key }, reservation]) => ({ oid, key, ...reservation }));
    this.#effects.reserve(list, (isCommitted) => {
      const now = this.#node.now();
      this.#reserving = undefined;
      if (!isCommitted) this.#failedAt = now;
      else for (const [sequence, reservation] of reserving) sequence.reservations.learn(reservation, now);
      this.advance();
    });
  }
}
