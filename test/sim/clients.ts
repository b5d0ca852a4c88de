import type { CoordinatorOutcome } from '../../src/commit/core/coordinator.ts';
import { PgError } from '../../src/runtime/errors.ts';
import type { Gid, LogIndex } from '../../src/runtime/ids.ts';
import type { Tx, Write } from './locks.ts';
import { WHOLE_DATABASE } from '../../src/sql/core/scopes.ts';
import { scopeOf } from './lease-clients.ts';
import type { SimNode } from './node.ts';
import type { Backend, Reply } from './postgres.ts';
import { Violation } from './trace.ts';

type Change = (value: string | undefined) => string | Omit<Write, 'key' | 'base'>;

interface Statement {
  readonly key: string;
  /** Undefined for a read. */
  readonly change: Change | undefined;
}

/**
 * The most conflicts that an exclusive transaction may lose in a row. A retry keeps its priority, so each attempt has
 * fewer older transactions to lose to.
 */
const MOST_LOSSES = 40;
/** The SQLSTATEs of a lost conflict or a deadlock, after which an exclusive transaction is retried. */
const LOST = new Set(['40001', '40P01', '57014']);
/** The mean pause of a client between two transactions, in milliseconds, during the phase of steady writes. */
const STEADY = 0.5;

const update =
  (f: (value: string) => string): Change =>
  (value) => ({ op: value === undefined ? 'insert' : 'update', value: f(value ?? '0') });

/** A client of a node's proxy, which runs one transaction at a time. */
class Client {
  readonly #node: SimNode;
  readonly #name: string;
  readonly #isFirst: boolean;
  #backend: Backend | undefined;
  #life = 0;
  #count = 0;
  /** Whether the transaction has lost a conflict before PREPARE, and must be rolled back. */
  #isAborted = false;
  #gid: Gid | undefined;
  /** Whether the reply to PREPARE TRANSACTION is outstanding. The outcome may arrive before that reply. */
  #preparing = false;
  #answered = false;
  /** The first transaction that lost a conflict since the client's last commit. Later ones inherit its priority. */
  #senior: Gid | undefined;
  #everywhere = false;
  /** The start time of a schema change, and the log index that its node had committed by then. */
  #schemaChange: { readonly startedAt: number; readonly seen: LogIndex } | undefined;
  /** The start time of a SERIALIZABLE transaction, and the log index that its node had committed by then. */
  #serializable: { readonly since: number; readonly seen: LogIndex } | undefined;
  /**
   * Whether the transaction models a lock on whole tables (session/features/schema/exclusive.ts). Such a transaction
   * gets its gid at the start, and loses conflicts only to older transactions.
   */
  #isExclusive = false;
  /** The statements of the exclusive transaction, kept for a retry. */
  #again: readonly Statement[] | undefined;
  #losses = 0;
  #isLeased = false;
  /** Whether the transaction is an autocommit write that has no reason of its own to fail. */
  #isPlain = false;
  committing = false;
  busy = false;

  constructor(node: SimNode, number: number) {
    this.#node = node;
    this.#isFirst = number === 1;
    this.#name = `c${node.id}${number}`;
  }

  get pid(): number | undefined {
    return this.#backend?.pid;
  }

  get isPreparing(): boolean {
    return this.#preparing;
  }

  get gid(): Gid | undefined {
    return this.#gid;
  }

  think(): void {
    const { world } = this.#node;
    const life = ++this.#life;
    const pause = world.precedence === undefined ? world.settings.thinkTime : STEADY;
    world.loop.in(this.#node.process, world.rng.wait(pause), () => {
      if (life !== this.#life || !world.acceptsWork) return;
      // A node that accepts no writes refuses an exclusive statement before allocating a gid.
      const canBeExclusive = this.#node.core.refusal === undefined;
      if (canBeExclusive && (this.#again !== undefined || this.#drawExclusive()))
        this.begin(this.#again ?? this.#wholeTables(), true);
      else this.begin(world.precedence === undefined ? this.#draw() : this.#hotOne());
    });
  }

  #drawExclusive(): boolean {
    const { world } = this.#node;
    if (world.precedence !== undefined) return world.precedence === this.#node && this.#isFirst;
    return world.rng.chance(world.settings.exclusive);
  }

  begin(statements: readonly Statement[], isExclusive = false, isPlain = false): void {
    this.#isPlain = isPlain;
    this.#backend = this.#node.postgres.connect(this.#node.run, true);
    this.#isAborted = this.committing = false;
    this.#isExclusive = isExclusive;
    this.#again = isExclusive ? statements : undefined;
    const { core, world } = this.#node;
    const hasLease = core.refusal === undefined && world.settings.leased > 0;
    this.#isLeased = hasLease && !isPlain && (isExclusive || world.rng.chance(world.settings.leased));
    this.#gid = isExclusive || this.#isLeased ? this.#node.allocate(this.#senior, this.#isLeased) : undefined;
    this.busy = true;
    this.#life++;
    this.#everywhere = this.#node.world.rng.chance(this.#node.world.settings.everywhere);
    this.#serializable = undefined;
    const isSerializable = !isExclusive && !isPlain && world.rng.chance(world.settings.serializable);
    const life = this.#life;
    const run = (): void => {
      if (life !== this.#life) return;
      if (isSerializable) this.#serializable = { since: this.#node.now, seen: core.committed };
      const changesSchema = world.seed % 17 === 16 && world.hasFaults && world.rng.chance(0.3);
      this.#schemaChange = changesSchema ? { startedAt: this.#node.now, seen: core.committed } : undefined;
      this.#run(statements, 0);
    };
    // Some SERIALIZABLE transactions do not wait, and find at COMMIT that another node holds the lease.
    const waits = this.#isLeased || (isSerializable && core.refusal === undefined && world.rng.chance(0.7));
    if (!waits) return run();
    this.#gid ??= this.#node.allocate(this.#senior);
    const [{ leases }, gid] = [this.#node, this.#gid];
    if (!leases.hasScopes || !this.#isLeased) return leases.enter(gid, run);
    const scopes = isExclusive ? [WHOLE_DATABASE] : statements.map(({ key }) => scopeOf(key));
    if (isSerializable) leases.enter(gid, () => leases.claim(gid, scopes, run));
    else leases.claim(gid, scopes, run);
  }

  #run(statements: readonly Statement[], position: number): void {
    const { world, postgres, process } = this.#node;
    const backend = this.#backend!;
    const statement = statements.at(position);
    if (statement === undefined) return this.#commit();
    const { key, change } = statement;
    const command = (reply: Reply<string>): void => {
      if (change === undefined) return reply({ ok: true, value: postgres.rows.get(key)?.value ?? '' });
      if (
        backend.tx === undefined &&
        position > 0 &&
        statements.slice(0, position).some((one) => one.change !== undefined)
      ) {
        return reply({ ok: false, sqlstate: '25P02' });
      }
      if (backend.tx === undefined) postgres.begin(backend, 'client', undefined);
      postgres.write(backend, key, change, reply);
    };
    const life = this.#life;
    postgres.call<string>(process, backend, command, (result) => {
      if (life !== this.#life) return;
      if (!result.ok) return this.#failed(this.#isAborted ? '40001' : result.sqlstate);
      const pause = world.rng.chance(0.1) ? world.rng.wait(30) : world.rng.between(0.1, 1);
      world.loop.in(process, pause, () => {
        if (life === this.#life) this.#run(statements, position + 1);
      });
    });
  }

  #commit(): void {
    const { core, world, postgres, replica } = this.#node;
    const backend = this.#backend!;
    if (this.#isAborted) return this.#failed('40001');
    if (backend.tx === undefined || backend.tx.writes.size === 0) {
      world.count('reads');
      return this.#end();
    }
    if (core.refusal !== undefined || !replica.isUp) return this.#failed('57P03');
    const serializable = this.#serializable;
    const term = serializable && core.leases.tenure.admit(serializable.since);
    if (term instanceof PgError) return this.#failed(term.sqlstate);
    const gid = this.#gid ?? this.#node.allocate(this.#senior);
    this.#gid = gid;
    this.committing = true;
    world.oracle.begun(gid, [...backend.tx.writes.values()]);
    const isUnprepared = serializable === undefined && world.rng.chance(world.settings.unprepared);
    if (isUnprepared) this.#keepUnprepared(gid, backend);
    if (serializable !== undefined) world.oracle.begunSerializable(gid, this.#node.id, serializable.seen);
    world.count('commits asked for');
    const mayClientPrepare = !isUnprepared && !this.#isExclusive;
    const clientName = mayClientPrepare ? world.manager.draw(gid) : undefined;
    const times = clientName === undefined ? this.#schemaChange : undefined;
    if (times !== undefined) world.oracle.schemaChanges.begun(gid, times.seen);
    if (world.settings.hasTransactionLocks && clientName === undefined) this.#node.locks.endWith(gid);
    this.#node.feed({
      type: 'begin',
      times,
      gid,
      database: 'app',
      everywhere: this.#everywhere,
      isUnprepared,
      clientName,
      serializable: term,
    });
    const command = (reply: Reply<Tx>): void => {
      if (world.rng.chance(0.02) && !this.#isPlain) {
        postgres.abort(backend);
        return reply({ ok: false, sqlstate: '23503' });
      }
      if (isUnprepared) postgres.hold(backend, gid, reply);
      else postgres.prepare(backend, gid, reply);
    };
    const life = this.#life;
    this.#preparing = true;
    replica.call<Tx>(backend, command, (result) => {
      const error = { sqlstate: result.ok ? '' : result.sqlstate, message: 'PREPARE failed' };
      if (result.ok) this.#node.feed({ type: 'prepared', gid });
      else
        this.#node.feed({ type: result.sqlstate.startsWith('08') ? 'prepare-unknown' : 'prepare-failed', gid, error });
      if (life !== this.#life) return;
      this.#preparing = false;
      if (this.#answered) this.#end();
    });
  }

  /** Registers an unprepared transaction. If its session ends, the proxy notices only after a delay. */
  #keepUnprepared(gid: Gid, backend: Backend): void {
    const { world, replica, process } = this.#node;
    world.count('held by their sessions');
    world.oracle.unprepared.add(gid);
    replica.addUnprepared(gid, backend);
    // An unprepared transaction awaits its outcome so briefly that faults at random times seldom hit it.
    if (world.hasFaults && world.rng.chance(0.1))
      world.later(world.rng.wait(8), () => this.#node.clients.killUnprepared());
    backend.gone = () =>
      world.loop.in(process, world.rng.wait(20), () => {
        if (replica !== this.#node.replica) return;
        replica.removeUnprepared(gid);
        const error = { sqlstate: '57P01', message: 'the session is gone' };
        this.#node.feed({ type: 'lost', gid, error });
      });
  }

  answer(outcome: CoordinatorOutcome): void {
    const { world } = this.#node;
    world.oracle.answered(this.#node, this.#gid!, outcome, this.#everywhere);
    const reason = outcome.type === 'committed' ? '' : ` ${outcome.error.sqlstate}`;
    world.record(this.#name, `${this.#gid!} ${outcome.type}${reason}`);
    world.count(`${outcome.type}${reason}`);
    if (outcome.type === 'committed') {
      if (this.#isExclusive) world.count('stood and committed');
      if (this.#serializable !== undefined) world.count('serializable and committed');
      this.#senior = undefined;
    } else if (outcome.type === 'aborted' && outcome.error.sqlstate === '40001') this.#senior ??= this.#gid;
    this.#recordEnd(outcome.type === 'aborted' ? outcome.error.sqlstate : '');
    // The session keeps its connection until PREPARE TRANSACTION is answered.
    this.#answered = true;
    if (!this.#preparing) this.#end();
  }

  /** Aborts the transaction because a replay needs one of its locks. Has no effect once PREPARE has been sent. */
  abortForConflict(): void {
    if (this.committing || this.#isAborted) return;
    this.#isAborted = true;
    const backend = this.#backend!;
    const { loop, rng } = this.#node.world;
    this.#node.world.count('clients overruled');
    loop.in(this.#node.postgres.process, rng.between(0.1, 1), () => this.#node.postgres.abort(backend));
  }

  #failed(sqlstate: string): void {
    this.#node.world.count(`not begun ${sqlstate}`);
    if (this.#isExclusive && LOST.has(sqlstate)) this.#senior ??= this.#gid;
    this.#recordEnd(sqlstate);
    this.#end();
  }

  /**
   * Checks that an exclusive transaction does not starve among steady writes. A loss does not count while a stalled or
   * client-prepared transaction keeps its locks.
   */
  #recordEnd(sqlstate: string): void {
    if (!this.#isExclusive) return;
    const lost = LOST.has(sqlstate);
    if (lost && this.#node.world.isHeldUp) return;
    if (lost && this.#node.world.oracle.clientPrepared.open.size > 0) return;
    this.#losses = lost ? this.#losses + 1 : 0;
    if (!lost) this.#again = undefined;
    this.#node.world.most('most losses in a row', this.#losses);
    if (this.#losses > MOST_LOSSES)
      throw new Violation('starvation', `${this.#name} lost ${this.#losses} times in a row, with ${this.#gid!}`);
  }

  /** See ConflictVictim.precedence. */
  get precedence(): Gid | undefined {
    return (this.#isExclusive || this.#isLeased) && this.busy && !this.committing && !this.#isAborted
      ? this.#gid
      : undefined;
  }

  #end(): void {
    const { postgres, replica } = this.#node;
    const backend = this.#backend;
    // A session with an unprepared transaction stays connected, whatever outcome its client has received.
    const isUnprepared = this.#gid !== undefined && replica.isUnprepared(this.#gid);
    if (backend !== undefined && !isUnprepared)
      this.#node.world.loop.in(postgres.process, 0.2, () => postgres.hangUp(backend));
    if (this.#gid !== undefined) this.#node.leases.leave(this.#gid);
    this.busy = this.committing = this.#answered = false;
    this.#gid = undefined;
    this.think();
  }

  /** Resets the client after a crash of the proxy. The client receives no outcome. */
  lost(): void {
    if (this.committing) this.#node.world.count('clients lost while committing');
    this.#life++;
    this.#again = undefined;
    this.#losses = 0;
    this.busy = this.committing = this.#preparing = this.#answered = false;
  }

  // ---- workloads

  /** A short transaction that updates one hot row. */
  #hotOne(): Statement[] {
    const { rng, settings } = this.#node.world;
    return [{ key: `a${rng.below(settings.hotKeys + 1)}`, change: update((value) => value) }];
  }

  /** A transaction that updates all hot account and marker rows, always in the same order. */
  #wholeTables(): Statement[] {
    const mark = `${this.#name}.${++this.#count}`;
    const all = Array.from({ length: this.#node.world.settings.hotKeys + 1 }, (_, i) => i);
    return [
      ...all.map((i) => ({ key: `a${i}`, change: update((value) => value) })),
      ...all.map((i) => ({ key: `b${i}`, change: update(() => mark) })),
    ];
  }

  #draw(): Statement[] {
    const { rng, settings } = this.#node.world;
    if (rng.chance(0.1)) return [{ key: 'a0', change: undefined }];
    const mark = `${this.#name}.${++this.#count}`;
    const hot = (letter: string) => `${letter}${rng.below(settings.hotKeys + 1)}`;
    switch (rng.below(5)) {
      case 0: {
        const amount = 1 + rng.below(9);
        const from = rng.below(settings.hotKeys + 1);
        const to = (from + 1 + rng.below(settings.hotKeys)) % (settings.hotKeys + 1);
        return [
          { key: `a${from}`, change: update((value) => String(Number(value) - amount)) },
          { key: `a${to}`, change: update((value) => String(Number(value) + amount)) },
        ];
      }
      case 1:
        return [{ key: hot('l'), change: update((value) => `${value.slice(-40)},${mark}`) }];
      case 2:
        return rng
          .shuffle([hot('b'), `b${10 + rng.below(50)}`, `b${10 + rng.below(50)}`])
          .map((key) => ({ key, change: update(() => mark) }));
      case 3: {
        const key = `u${rng.below(12)}`;
        const insert: Change = (value) => (value === undefined ? { op: 'insert', value: mark } : '23505');
        const remove: Change = (value) => (value === undefined ? '02000' : { op: 'delete', value: '' });
        return [
          { key: hot('b'), change: undefined },
          { key, change: rng.chance(0.6) ? insert : remove },
        ];
      }
      default:
        return [
          { key: hot('a'), change: undefined },
          { key: `k${this.#node.id}.${rng.below(20)}`, change: update(() => mark) },
        ];
    }
  }
}

/** All clients of one node. */
export class Clients {
  readonly #node: SimNode;
  readonly #clients: Client[];

  constructor(node: SimNode) {
    this.#node = node;
    this.#clients = Array.from({ length: node.world.settings.clientsPerNode }, (_, i) => new Client(node, i + 1));
  }

  start(): void {
    for (const client of this.#clients) client.think();
  }

  lost(): void {
    for (const client of this.#clients) client.lost();
  }

  get busy(): boolean {
    return this.#clients.some((client) => client.busy);
  }

  abortForConflict(pid: number): void {
    const client = this.#clients.find((one) => one.busy && one.pid === pid);
    if (client !== undefined) return client.abortForConflict();
    // The backend belongs to no current client; an earlier run of the proxy may have left it behind. While it waits for
    // a lock it would not notice the closed connection, so terminate it.
    const { postgres, world } = this.#node;
    const backend = postgres.backend(pid);
    if (backend?.isClients !== true) return;
    world.count('backends terminated');
    world.loop.in(postgres.process, world.rng.between(0.1, 1), () => postgres.terminate(backend));
  }

  precedence(pid: number): Gid | undefined {
    return this.#clients.find((client) => client.busy && client.pid === pid)?.precedence;
  }

  answer(gid: Gid, outcome: CoordinatorOutcome): void {
    this.#node.locks.ended(gid);
    const client = this.#clients.find((one) => one.gid === gid);
    if (client === undefined) this.#node.world.checkUndelivered(this.#node, gid, outcome);
    else client.answer(outcome);
  }

  /** Begins a small write, with which the end of a run checks that the node can commit. */
  probe(isPlain = false): void {
    const key = `k${this.#node.id}.0`;
    this.#clients[0].begin([{ key, change: update(() => 'probe') }], false, isPlain);
  }

  /** Kills the backend of a random client, if that client is in a transaction. */
  killOne(): void {
    const client = this.#node.world.rng.pick(this.#clients);
    const backend = client.pid === undefined ? undefined : this.#node.postgres.backend(client.pid);
    if (client.busy && backend !== undefined) this.#node.postgres.breakConnection(backend);
  }

  /** Kills the backend of a session whose unprepared transaction awaits its outcome. */
  killUnprepared(): void {
    const { postgres, replica, world } = this.#node;
    const holder = this.#clients.find(({ gid }) => gid !== undefined && replica.isUnprepared(gid));
    const backend = holder?.pid === undefined ? undefined : postgres.backend(holder.pid);
    if (backend?.tx?.isUnprepared !== true) return;
    world.count('holders killed');
    postgres.breakConnection(backend);
  }

  /**
   * Breaks a client's connection to the server, preferably during PREPARE. The server still runs the commands that were
   * sent, after `hold` milliseconds.
   */
  loseOne(hold: number): void {
    const { rng } = this.#node.world;
    const busy = this.#clients.filter((client) => client.busy);
    const atPrepare = busy.filter((client) => client.isPreparing);
    const client = (atPrepare.length > 0 && rng.chance(0.8) ? atPrepare : busy).at(0);
    const backend = client?.pid === undefined ? undefined : this.#node.postgres.backend(client.pid);
    if (backend === undefined || backend.orphaned) return;
    if (client?.isPreparing === true) this.#node.world.count('connections lost at PREPARE');
    this.#node.world.holdUp(hold);
    this.#node.postgres.loseConnection(backend, hold);
  }
}
