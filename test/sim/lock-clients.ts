import type { LockAnswer, LockEffect } from '../../src/cluster/core/lock-agent.ts';
import type { PeerMessage } from '../../src/cluster/messages.ts';
import type { Gid, LogIndex } from '../../src/runtime/ids.ts';
import type { SimNode } from './node.ts';
import { Violation } from './trace.ts';

/** The lock for the checks at the end of a run. The random load does not use it. */
const LAST = 'app:last';
/** The model's deadlock_timeout, in milliseconds. */
const DEADLOCK_TIMEOUT = 10;

interface Asked {
  readonly lock: string;
  readonly shared: boolean;
  readonly wait: boolean;
  /** The start time of the statement, if the local PostgreSQL granted the lock before the cluster was asked. */
  readonly since?: number;
}

/** The time of each lock's last release, by node and mode. */
export type LockEnds = Map<string, { readonly node: number; readonly shared: boolean; readonly at: number }[]>;

/** A client that acquires and releases advisory locks, in one session at a time. */
class LockClient {
  readonly #node: SimNode;
  readonly #name: string;
  readonly #sessionNumber: () => number;
  readonly #neighbours: () => readonly LockClient[];
  session = 0;
  /** The locks that the session considers granted. The value is true for a shared lock. */
  readonly held = new Map<string, boolean>();
  #asked: Asked | undefined;
  /** The client whose row lock this client waits for in PostgreSQL. */
  waitsFor: LockClient | undefined;
  /** The callback for the answer to the current request. */
  #then: ((answer: LockAnswer['type']) => void) | undefined;
  #life = 0;
  /** The transaction at whose end the session releases its locks. */
  transaction: Gid | undefined;

  constructor(
    node: SimNode,
    number: number,
    { sessionNumber, neighbours }: { sessionNumber: () => number; neighbours: () => readonly LockClient[] },
  ) {
    this.#neighbours = neighbours;
    this.#node = node;
    this.#name = `l${node.id}${number}`;
    this.#sessionNumber = sessionNumber;
  }

  get busy(): boolean {
    return this.session !== 0;
  }

  get waits(): boolean {
    return this.#asked?.wait === true;
  }

  think(): void {
    const { world } = this.#node;
    // Pause longer than other clients. Lock entries must not make up most of the log, whose retention may be short.
    this.#after(world.rng.wait(4 * world.settings.thinkTime), () => {
      if (!world.acceptsWork) return;
      if (this.#node.core.refusal !== undefined) return this.think();
      this.#begin();
      this.#acquire(1 + world.rng.below(3));
    });
  }

  #begin(): void {
    this.session = this.#sessionNumber();
    this.#life++;
  }

  #after(delay: number, act: () => void): void {
    const life = ++this.#life;
    this.#node.world.loop.in(this.#node.process, delay, () => {
      if (life === this.#life) act();
    });
  }

  /** Acquires up to `count` locks in random order, so that some sessions deadlock. */
  #acquire(count: number): void {
    const { rng, settings } = this.#node.world;
    const lock = `app:${rng.below(settings.hotKeys + 1)}`;
    // PostgreSQL itself counts repeated acquisitions by one session, so the cluster is not asked again.
    if (count === 0 || this.held.has(lock)) return this.#hold();
    const then = (answer: LockAnswer['type']): void => {
      if (answer === 'granted') this.#after(rng.between(0.1, 2), () => this.#acquire(count - 1));
      else this.#hold();
    };
    if (rng.chance(0.3)) {
      const [since, began] = [this.#node.core.committed, this.#node.world.loop.now];
      return this.#after(rng.wait(5), () =>
        this.ask({ lock, shared: rng.chance(0.3), wait: true, since: began }, then, since),
      );
    }
    const life = this.#life;
    this.ask({ lock, shared: rng.chance(0.3), wait: rng.chance(0.7) }, then);
    // Model a timeout or a cancel request.
    if (this.#asked !== undefined && rng.chance(0.15))
      this.#node.world.loop.in(this.#node.process, rng.wait(30), () => {
        if (life === this.#life && this.#asked !== undefined) this.#withdraw();
      });
  }

  /**
   * Requests a lock. `since` is given if the local PostgreSQL has already granted the lock to a statement. It is the
   * log index that the node had committed when that statement began.
   */
  ask(asked: Asked, then: (answer: LockAnswer['type']) => void, since?: LogIndex): void {
    const { lock, shared, wait } = asked;
    this.#asked = asked;
    this.#then = then;
    this.#node.world.count(since !== undefined ? 'locks claimed' : wait ? 'locks asked for' : 'locks tried');
    const request = { type: 'acquire', session: this.session, lock, shared, wait } as const;
    this.#node.feed({
      type: 'lock-request',
      request: since === undefined ? request : { ...request, localGrant: { since } },
    });
  }

  #withdraw(): void {
    this.#node.world.count('locks withdrawn');
    this.#asked = this.#then = undefined;
    this.#node.feed({ type: 'lock-request', request: { type: 'withdraw', session: this.session } });
    this.#hold();
  }

  /** Makes the session's locks those of a transaction that is about to commit. Returns false if it has other work. */
  endWith(gid: Gid): boolean {
    if (this.held.size === 0 || (this.#then ?? this.waitsFor ?? this.transaction) !== undefined) return false;
    this.#life++;
    this.transaction = gid;
    this.#node.world.count('locks released with a commit');
    const request = { type: 'release-with', session: this.session, locks: [...this.held], gid } as const;
    this.#node.feed({ type: 'lock-request', request });
    return true;
  }

  endTransaction(): void {
    const { session } = this;
    const [locks, { id }] = [[...this.held], this.#node];
    for (const lock of [...this.held.keys()]) this.#letGo(lock);
    this.transaction = undefined;
    this.#then = (answer) => {
      const holders = this.#node.core.logState.locks.list(Infinity).flatMap((lock) => lock.holders);
      if (answer === 'released' && holders.some((one) => one.node === id && one.session === session))
        throw new Violation('advisory locks', `session ${session} of node ${id} still has a released lock`);
      this.#hold();
    };
    this.#node.feed({ type: 'lock-request', request: { type: 'release', session, locks } });
  }

  /** Whether the log has committed the session's transaction, which ends its locks. */
  get hasCommitted(): boolean {
    return this.transaction !== undefined && this.#node.world.oracle.commits.has(this.transaction);
  }

  #hold(): void {
    const { rng } = this.#node.world;
    this.#after(rng.wait(20), () => {
      if (rng.chance(0.3) && this.held.size > 0) return this.#change();
      if (rng.chance(0.4) || this.held.size === 0) return this.end();
      const locks = [...this.held].slice(0, 1 + rng.below(this.held.size));
      for (const [lock] of locks) this.#letGo(lock);
      this.#then = () => this.#hold();
      this.#node.feed({ type: 'lock-request', request: { type: 'release', session: this.session, locks } });
    });
  }

  /** Waits for a row lock of another session that itself waits for an advisory lock, if such a session exists. */
  #change(): void {
    const { rng } = this.#node.world;
    const others = this.#neighbours().filter((one) => one !== this && one.waits);
    if (others.length === 0) return this.#hold();
    this.waitsFor = rng.pick(others);
    this.#node.world.count('locks waited for in PostgreSQL');
    const [other, { session }] = [this.waitsFor, this.waitsFor];
    const poll = (): void =>
      this.#after(1, () => {
        if (other.waits && other.session === session) return poll();
        this.waitsFor = undefined;
        this.#hold();
      });
    poll();
  }

  answer(answer: LockAnswer): void {
    const { world } = this.#node;
    if (answer.type === 'granted' && this.#node.now >= answer.until) {
      world.count('locks granted late');
      return this.#node.feed({ type: 'lock-late', session: this.session });
    }
    world.count(`locks ${answer.type}${answer.type === 'failed' ? ` ${answer.error.sqlstate}` : ''}`);
    world.record(this.#name, `${answer.type} ${JSON.stringify(this.#asked ?? {})}`);
    if (answer.type === 'granted') {
      this.held.set(this.#asked!.lock, this.#asked!.shared);
      if (answer.doubtful !== true) this.#checkLocalGrant(this.#asked!);
    }
    const then = this.#then;
    this.#asked = this.#then = undefined;
    then?.(answer.type);
  }

  #letGo(lock: string): void {
    const { world, id, now, core } = this.#node;
    const shared = this.held.get(lock) === true;
    this.held.delete(lock);
    // A paused proxy's locks ended when their lease expired, so this later time is not recorded as the release.
    if (now >= core.locksValidUntil || this.hasCommitted) return;
    const ends = world.lockEnds.get(lock)?.filter((one) => one.node !== id || one.shared !== shared) ?? [];
    world.lockEnds.set(lock, [...ends, { node: id, shared, at: world.loop.now }]);
  }

  /**
   * Checks that no other node held a locally granted lock while the statement ran. The statement would not have seen
   * the changes of that holder.
   */
  #checkLocalGrant({ lock, shared, since }: Asked): void {
    if (since === undefined) return;
    const { world, id } = this.#node;
    const other = world.lockEnds.get(lock)?.find((one) => one.node !== id && one.at > since && !(shared && one.shared));
    if (other !== undefined)
      throw new Violation('advisory locks', `node ${id} had "${lock}" unforeseen while node ${other.node} had it`);
  }

  /** Ends the session because the proxy has lost its locks. */
  lost(reason: string): void {
    this.#node.world.count(reason.includes('not been confirmed') ? 'lock leases over' : 'lock sessions ended');
    this.#node.world.record(this.#name, `ended: ${reason}`);
    this.reset();
    this.think();
  }

  end(): void {
    const { session } = this;
    this.reset();
    this.#node.feed({ type: 'lock-request', request: { type: 'close', session } });
    this.think();
  }

  /** Clears the session's state, including its locks. */
  reset(): void {
    this.#life++;
    this.waitsFor = undefined;
    this.session = 0;
    for (const lock of [...this.held.keys()]) this.#letGo(lock);
    this.#asked = this.#then = this.transaction = undefined;
  }

  /** Requests the lock LAST in a new session, for the checks at the end of a run. */
  takeLast(): void {
    this.#begin();
    this.#askForLast();
  }

  /** Retries until the lock is granted, because a request may fail while there is no leader. */
  #askForLast(): void {
    this.ask({ lock: LAST, shared: false, wait: true }, (answer) => {
      if (answer === 'failed') this.#after(50, () => this.#askForLast());
    });
  }

  get hasLast(): boolean {
    return this.held.has(LAST);
  }
}

/** Models one node's sessions that use advisory locks, and the proxy's work for them outside the core. */
export class LockClients {
  readonly #node: SimNode;
  readonly #clients: LockClient[];
  #sessions = 0;
  #questions = 0;
  /** The send time of each pending request for the read index. */
  readonly #asked = new Map<number, (index: LogIndex) => void>();

  constructor(node: SimNode) {
    this.#node = node;
    this.#clients = Array.from(
      { length: node.world.settings.lockClientsPerNode + 1 },
      (_, i) =>
        new LockClient(node, i, { sessionNumber: () => ++this.#sessions, neighbours: () => this.#clients.slice(1) }),
    );
  }

  start(): void {
    for (const client of this.#clients.slice(1)) client.think();
    this.#reportBlocked();
  }

  /** Reports which sessions each waiting session blocks, as the proxy does after deadlock_timeout. */
  #reportBlocked(): void {
    this.#node.world.loop.in(this.#node.process, DEADLOCK_TIMEOUT, () => {
      for (const client of this.#clients) {
        if (!client.waits) continue;
        const blocks = this.#clients.filter(({ waitsFor }) => waitsFor === client).map(({ session }) => session);
        this.#node.feed({ type: 'lock-request', request: { type: 'blocks', session: client.session, blocks } });
      }
      this.#reportBlocked();
    });
  }

  endWith(gid: Gid): void {
    this.#clients.slice(1).some((client) => client.endWith(gid));
  }

  ended(gid: Gid): void {
    this.#clients.find(({ transaction }) => transaction === gid)?.endTransaction();
  }

  /** Resets the state after a crash of the proxy. */
  lost(): void {
    for (const client of this.#clients) client.reset();
    this.#asked.clear();
  }

  get busy(): boolean {
    return this.#clients.some((client) => client.busy);
  }

  /** The client that is reserved for `World.#loseOne`. */
  get last(): LockClient {
    return this.#clients[0];
  }

  /**
   * Calls `each` for every lock that a client considers granted. Locks whose lease has expired are left out, because a
   * paused proxy checks its clock before it continues.
   */
  believed(each: (lock: string, shared: boolean, session: number) => void): void {
    if (this.#clients.every(({ held }) => held.size === 0)) return;
    const { process, core, now } = this.#node;
    if (!process.alive) return;
    const isOver = Number.isFinite(core.locksValidUntil) && now >= core.locksValidUntil;
    if (isOver) return;
    for (const { held, session, hasCommitted } of this.#clients)
      if (!hasCommitted) for (const [lock, shared] of held) each(lock, shared, session);
  }

  perform(effect: LockEffect): void {
    switch (effect.type) {
      case 'lock-answer':
        this.#clients.find(({ session }) => session === effect.session)?.answer(effect.answer);
        return;
      case 'locks-lost':
        this.#clients.find(({ session }) => session === effect.session)?.lost(effect.reason);
        return;
      case 'confirm-locks':
        return this.askLeader((index) => this.#node.feed({ type: 'locks-confirmed', sentAt: effect.sentAt, index }));
    }
  }

  // ---- the read index

  askLeader(answered: (index: LogIndex) => void): void {
    const { leader } = this.#node.raft;
    if (leader === null) return;
    const id = ++this.#questions;
    this.#asked.set(id, answered);
    if (leader === this.#node.id) this.#read(leader, id);
    else this.#node.send(leader, { t: 'read-index', id });
  }

  #read(from: number, id: number): void {
    this.#node.readIndex((index) => {
      if (from === (this.#node.id as number)) this.#answered(id, index);
      else this.#node.send(from as SimNode['id'], { t: 'read-index-is', id, index });
    });
  }

  onMessage(from: number, message: Extract<PeerMessage, { t: 'read-index' | 'read-index-is' }>): void {
    if (message.t === 'read-index') this.#read(from, message.id);
    else if (message.index !== undefined) this.#answered(message.id, message.index);
  }

  #answered(id: number, index: LogIndex): void {
    const answered = this.#asked.get(id);
    this.#asked.delete(id);
    answered?.(index);
  }
}

/** Checks that no two sessions hold conflicting advisory locks at once. Runs after every step. */
export function checkLocks(nodes: readonly SimNode[]): void {
  const seen = new Map<string, { readonly shared: boolean; readonly session: number; readonly node: number }>();
  for (const node of nodes) {
    node.locks.believed((lock, shared, session) => {
      const other = seen.get(lock);
      if (other !== undefined && !(shared && other.shared))
        throw new Violation(
          'advisory locks',
          `sessions ${other.session} of node ${other.node} and ${session} of node ${node.id} both hold "${lock}"`,
        );
      seen.set(lock, { shared, session, node: node.id });
    });
  }
}
