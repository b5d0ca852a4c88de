import type { SequenceCatalog } from './catalog.ts';
import type { LocalSequence, Surroundings } from './sequence.ts';
import { arbiterOf, TURN_TIMES } from './types.ts';
import type { Described, DescribeRequest, FromArbiter, Move, Moved, Reservation } from './types.ts';
import type { ToArbiter, TurnEnvelope, TurnRecord } from './types.ts';
import type { NodeId } from '../../../runtime/ids.ts';

/** The most sequences at which a node parks at once for a statement that may use any. */
const MAX_PARKED = 16;
/** Following is delayed by this many milliseconds for each turn of a release, which limits its share of the work. */
const FOLLOW_DELAY_PER_TURN = 10;

/** The actions on the local server and the peer links. Each answer is undefined after a failure. */
export interface MoverEffects {
  send(to: NodeId, message: TurnEnvelope<ToArbiter>): void;
  describe(request: DescribeRequest, answer: (described: readonly Described[] | undefined) => void): void;
  move(moves: readonly Move[], answer: (moved: readonly Moved[] | undefined) => void): void;
}

/** The running statements that may use a sequence. */
interface Running {
  /** When the latest of them began. */
  readonly since: number;
  /** Whether one may take a value: from this sequence, which it names, or from any. */
  readonly takes: 'named' | 'any' | 'none';
  /** Whether one reads the position, and so must see only those that the cluster has had. */
  readonly isRead: boolean;
}

/** What the mover needs to know of the statements on its node, and tells them. */
export interface MoverUsers {
  running(): (sequence: LocalSequence) => Running | undefined;
  /** Whether a statement or commit is waiting. */
  readonly hasWaiters: () => boolean;
  /** Called whenever a waiting statement or commit may be able to proceed, before any turn leaves again. */
  readonly serve: () => void;
  readonly reserve: (sequence: LocalSequence, reservation: Reservation) => void;
  readonly count: (event: 'received' | 'parked') => void;
}

type Work = Generator<(resume: () => void) => void, void, void>;

/** Exchanges one database's turns with the arbiter, and moves the server's sequences. It does one thing at a time. */
export class TurnMover {
  /** The sequences whose position on the server is being read or changed. */
  readonly moving = new Set<LocalSequence>();
  /** The held turns that other nodes wait for. */
  readonly recalled = new Set<LocalSequence>();
  /** The sequences at which a reader may have seen a position that the cluster lacks, each with its release. */
  readonly shown = new Map<LocalSequence, number>();
  /** The sequences whose last move has failed. */
  readonly locked = new WeakSet<LocalSequence>();
  /** The keys that the last request for all turns has not got, because they are locked. */
  skipped: ReadonlySet<string> = new Set();
  /** The number of requests for all turns that have been answered. */
  allGranted = 0;
  /** The number of descriptions that have begun, and that have ended. */
  readonly descriptions = { begun: 0, ended: 0 };
  describedAt = -Infinity;
  readonly #catalog: SequenceCatalog;
  readonly #node: Surroundings;
  readonly #effects: MoverEffects;
  readonly #users: MoverUsers;
  #round: number | undefined;
  #inbox: TurnEnvelope<FromArbiter>[] = [];
  /** The unanswered requests, each with the time at which it was sent. */
  readonly #wants = new Map<string, number>();
  #syncedAt = -Infinity;
  /** The granted turns to whose position the server has not moved, each with the time of the next attempt. */
  readonly #arrived = new Map<LocalSequence, number>();
  /** The sequences that must begin an era, each with whether it is to reserve no further value. */
  readonly #eras = new Map<LocalSequence, boolean>();
  readonly #parked = new Map<LocalSequence, number>();
  /** The sequences whose server may be behind the cluster, each with the earliest time for the move. */
  readonly #toFollow = new Map<LocalSequence, number>();
  #followAt = Infinity;
  #releaseAt = Infinity;
  #eraAt = -Infinity;
  #work: Work | undefined;

  constructor(catalog: SequenceCatalog, node: Surroundings, effects: MoverEffects, users: MoverUsers) {
    [this.#catalog, this.#node, this.#effects, this.#users] = [catalog, node, effects, users];
  }

  get isIdle(): boolean {
    return this.#work === undefined && this.#eras.size === 0;
  }

  /** When `advance` must be called next. */
  get wakeAt(): number {
    if (this.#work !== undefined) return Infinity;
    let at = Math.min(this.#followAt, this.#releaseAt, this.#eras.size > 0 ? this.#eraAt : Infinity);
    for (const retryAt of this.#arrived.values()) at = Math.min(at, retryAt);
    for (const visitAt of this.#parked.values()) at = Math.min(at, visitAt);
    return Math.min(at, this.#syncAt);
  }

  get #syncAt(): number {
    if (this.#wants.size === 0) return Infinity;
    if (this.#round === undefined) return this.#syncedAt + 2 * TURN_TIMES.retry;
    return Math.max(this.#syncedAt, Math.min(...this.#wants.values())) + TURN_TIMES.resend;
  }

  onMessage(message: TurnEnvelope<FromArbiter>): void {
    if (message.view === this.#node.view().id) this.#inbox.push(message);
  }

  onViewChanged(): void {
    [this.#round, this.#inbox, this.#syncedAt] = [undefined, [], -Infinity];
    this.#wants.clear();
    this.recalled.clear();
    for (const sequence of this.#catalog.all) sequence.resolveDoubts();
  }

  /** Called when a transaction has changed reservations or definitions. */
  changed(): void {
    this.#followAt = Math.min(this.#followAt, this.#node.now() + TURN_TIMES.follow);
  }

  want(sequences: readonly LocalSequence[], isAll = false): void {
    const keys = sequences.map(({ key }) => key);
    const id = isAll ? '' : keys.join();
    if (this.#wants.has(id)) return;
    this.#wants.set(id, this.#node.now());
    this.#send({ type: 'want', id, keys, isAll });
  }

  /** Makes a held sequence begin an era. Commits that use it wait meanwhile. */
  beginEra(sequence: LocalSequence, isExact = false): void {
    this.#eras.set(sequence, isExact);
  }

  advance(): void {
    while (this.#work === undefined) {
      this.#users.serve();
      this.#work = this.#nextWork();
      if (this.#work === undefined) break;
      this.#resume();
    }
    const now = this.#node.now();
    for (const [sequence, visitAt] of this.#parked) {
      if (visitAt > now) continue;
      this.#parked.set(sequence, now + TURN_TIMES.visit);
      if (sequence.granted === undefined) this.want([sequence]);
    }
    if (now < this.#syncAt) return;
    this.#syncedAt = now;
    this.#send({ type: 'sync' });
  }

  #resume(): void {
    const step = this.#work!.next();
    if (step.done === true) this.#work = undefined;
    else
      step.value(() => {
        this.#resume();
        this.advance();
      });
  }

  /** A grant is used before the next message is read, so every grant lets its statements run. */
  #nextWork(): Work | undefined {
    const now = this.#node.now();
    if (this.#catalog.hasDue && (this.#users.hasWaiters() || this.#inbox.length > 0 || now >= this.#followAt))
      return this.#describe();
    const arrived = [...this.#arrived].flatMap(([sequence, retryAt]) => (retryAt <= now ? sequence : []));
    if (arrived.length > 0) return this.#acquire(arrived);
    if (this.#eras.size > 0 && now >= this.#eraAt) return this.#beginEras();
    const message = this.#inbox.shift();
    if (message !== undefined) return this.#read(message);
    const released = this.#releasable(now);
    if (released.size > 0) return this.#release(released);
    return now >= this.#followAt ? this.#follow() : undefined;
  }

  *#read({ round, body }: TurnEnvelope<FromArbiter>): Work {
    if (body.type === 'reset') {
      if (round >= (this.#round ?? 0)) this.#report(round);
    } else if (round !== this.#round) return;
    else if (body.type === 'recall') this.#onRecall(body.keys);
    else yield* this.#onGrant(body);
  }

  #report(round: number): void {
    const all = [...this.#catalog.all];
    const held = all.filter(({ isHeld, granted }) => isHeld || granted !== undefined).map(({ key }) => key);
    this.#round = round;
    this.#wants.clear();
    this.recalled.clear();
    this.#send({ type: 'report', held, released: all.flatMap(({ released }) => released ?? []) });
  }

  #onRecall(keys: readonly string[]): void {
    const records: TurnRecord[] = [];
    for (const sequence of keys.flatMap((key) => this.#catalog.byKey(key) ?? [])) {
      if (sequence.isHeld) this.recalled.add(sequence);
      else if (this.#arrived.delete(sequence)) records.push(sequence.decline());
    }
    this.#sendRelease({ records });
  }

  *#onGrant({ id, records, kept, skipped }: Extract<FromArbiter, { type: 'grant' }>): Work {
    for (const sequence of kept.flatMap((key) => this.#catalog.byKey(key) ?? [])) this.recalled.delete(sequence);
    const arrived: LocalSequence[] = [];
    for (const record of records) {
      const sequence = this.#catalog.byKey(record.key);
      if (sequence === undefined) continue;
      sequence.grant(record);
      arrived.push(sequence);
    }
    this.#sendRelease({ records: records.filter(({ key }) => this.#catalog.byKey(key) === undefined) });
    yield* this.#acquire(arrived);
    this.#wants.delete(id);
    if (id === '') [this.skipped, this.allGranted] = [new Set(skipped), this.allGranted + 1];
  }

  *#acquire(arrived: readonly LocalSequence[]): Work {
    const uncertain = new Set(arrived.filter(({ granted }) => granted?.isUncertain));
    for (const { oid } of uncertain) this.#catalog.describe(oid);
    if (uncertain.size > 0) yield* this.#describe();
    const moves = new Map<LocalSequence, Move>();
    for (const sequence of arrived) {
      if (this.#catalog.byKey(sequence.key) !== sequence) continue;
      const isReady = !uncertain.has(sequence) || this.#catalog.find(sequence.oid) === sequence;
      const move = isReady ? sequence.beginAcquiring() : undefined;
      if (move !== undefined) moves.set(sequence, move);
    }
    for (const [sequence, moved] of yield* this.#move(moves)) if (moved !== undefined) sequence.acquired(moved);
    for (const sequence of arrived) {
      this.#arrived.delete(sequence);
      if (sequence.isHeld) {
        this.#parked.delete(sequence);
        this.#users.count('received');
      } else if (this.#catalog.byKey(sequence.key) === sequence)
        this.#arrived.set(sequence, this.#node.now() + TURN_TIMES.retry);
    }
  }

  /** Returns the recalled turns that no recent statement uses, each with whether an older one may still use it. */
  #releasable(now: number): Map<LocalSequence, Running | undefined> {
    const releasable = new Map<LocalSequence, Running | undefined>();
    this.#releaseAt = Infinity;
    if (this.recalled.size === 0) return releasable;
    const runningAt = this.#users.running();
    for (const sequence of this.recalled) {
      const running = runningAt(sequence);
      const at = (running?.since ?? -Infinity) + TURN_TIMES.patience;
      if (at <= now) releasable.set(sequence, running);
      else this.#releaseAt = Math.min(this.#releaseAt, at);
    }
    return releasable;
  }

  *#release(releasable: ReadonlyMap<LocalSequence, Running | undefined>): Work {
    const unnamed = [...releasable].flatMap(([sequence, running]) => (running?.takes === 'any' ? sequence : []));
    const contended = new Set(unnamed.sort((a, b) => b.contendedAt - a.contendedAt || 0).slice(0, MAX_PARKED));
    const moves = new Map<LocalSequence, Move>();
    for (const [sequence, running] of releasable) {
      if (running !== undefined) sequence.mayHaveMoved();
      if (running?.isRead === true && running.takes !== 'none') this.shown.set(sequence, this.#node.now());
      const move = sequence.beginReleasing(running?.takes === 'named' || contended.has(sequence));
      if (move !== undefined) moves.set(sequence, move);
    }
    for (const sequence of releasable.keys()) this.moving.add(sequence);
    const results = yield* this.#move(moves);
    const [records, locked]: [TurnRecord[], string[]] = [[], []];
    for (const [sequence, running] of releasable) {
      this.recalled.delete(sequence);
      const moved = results.get(sequence);
      if (moves.has(sequence) && moved === undefined) locked.push(sequence.key);
      else records.push(sequence.release(moved, running));
      if (!sequence.isParked) continue;
      this.#parked.set(sequence, this.#node.now() + TURN_TIMES.visit);
      this.#users.count('parked');
    }
    this.#sendRelease({ records, locked });
    // The others can now take the values up to the reservation, which this node would not learn.
    this.#followLater([...releasable.keys()]);
  }

  #followLater(sequences: readonly LocalSequence[]): void {
    const at = this.#node.now() + Math.max(TURN_TIMES.follow, FOLLOW_DELAY_PER_TURN * sequences.length);
    for (const sequence of sequences) this.#toFollow.set(sequence, Math.min(at, this.#toFollow.get(sequence) ?? at));
    if (sequences.length > 0) this.#followAt = Math.min(this.#followAt, at);
  }

  *#beginEras(): Work {
    const eras = new Map([...this.#eras].filter(([sequence]) => sequence.isHeld));
    this.#eras.clear();
    const moves = new Map(Array.from(eras.keys(), (one) => [one, one.moveForEra()]));
    for (const [sequence, moved] of yield* this.#move(moves))
      if (moved === undefined) this.#eraAt = this.#node.now() + TURN_TIMES.retry;
      else this.#users.reserve(sequence, sequence.beginEra(moved, eras.get(sequence)!));
  }

  *#follow(): Work {
    const moves = new Map<LocalSequence, Move>();
    const unfinished: LocalSequence[] = [];
    const [now, runningAt] = [this.#node.now(), this.#users.running()];
    this.#followAt = Infinity;
    for (const [sequence, at] of this.#toFollow) {
      if (at > now) {
        this.#followAt = Math.min(this.#followAt, at);
        continue;
      }
      this.#toFollow.delete(sequence);
      const move = this.#catalog.byKey(sequence.key) === sequence ? sequence.beginFollowing() : undefined;
      if (move === undefined) continue;
      // A reader would see the reservation. The turn also brings the server past the committed values.
      if (runningAt(sequence)?.isRead === true) {
        this.want([sequence]);
        unfinished.push(sequence);
      } else moves.set(sequence, move);
    }
    for (const [sequence, moved] of yield* this.#move(moves))
      if (moved === undefined || !sequence.followed(moved)) unfinished.push(sequence);
    this.#followLater(unfinished);
  }

  *#describe(): Work {
    const request = this.#catalog.takeDue();
    let answer: readonly Described[] | undefined;
    this.descriptions.begun += 1;
    yield (resume) =>
      this.#effects.describe(request, (described) => {
        answer = described;
        resume();
      });
    this.descriptions.ended += 1;
    this.describedAt = this.#node.now();
    const obsolete = this.#catalog.update(request, answer);
    for (const sequence of obsolete)
      for (const known of [this.recalled, this.shown, this.#arrived, this.#parked, this.#eras]) known.delete(sequence);
    this.#sendRelease({ obsolete: obsolete.map(({ key }) => key) });
    if (this.#followAt === Infinity) return;
    for (const [oid] of answer ?? []) {
      const sequence = this.#catalog.lastKnown(oid);
      if (sequence !== undefined) this.#toFollow.set(sequence, -Infinity);
    }
  }

  /** Runs the moves. A result is undefined if the move has failed. */
  *#move(
    moves: ReadonlyMap<LocalSequence, Move>,
  ): Generator<(resume: () => void) => void, Map<LocalSequence, Exclude<Moved, string> | undefined>, void> {
    let answer: readonly Moved[] | undefined;
    for (const sequence of moves.keys()) this.moving.add(sequence);
    if (moves.size > 0)
      yield (resume) =>
        this.#effects.move([...moves.values()], (moved) => {
          answer = moved;
          resume();
        });
    this.moving.clear();
    return new Map(
      Array.from(moves.keys(), (sequence, at) => {
        const moved = answer?.at(at);
        if (moved === 'outdated') this.#catalog.describe(sequence.oid);
        if (typeof moved === 'object') this.locked.delete(sequence);
        else this.locked.add(sequence);
        return [sequence, typeof moved === 'object' ? moved : undefined];
      }),
    );
  }

  #sendRelease({ records = [], locked = [], obsolete = [] }: Partial<Extract<ToArbiter, { type: 'release' }>>): void {
    if (records.length + locked.length + obsolete.length > 0)
      this.#send({ type: 'release', records, locked, obsolete });
  }

  /** Without a round, only a request for one is sent. The report in that round replaces the other messages. */
  #send(body: ToArbiter): void {
    const view = this.#node.view();
    if (this.#round !== undefined || body.type === 'sync')
      this.#effects.send(arbiterOf(view), { view: view.id, round: this.#round ?? 0, body });
  }
}
