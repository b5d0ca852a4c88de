import { CommitLanes, type Assigned } from '../../src/commit/core/commit-lanes.ts';
import { CatchUpProblems } from '../../src/cluster/catch-up/catch-up-problems.ts';
import { CommitProgress } from '../../src/commit/core/commit-progress.ts';
import type { DecidedCommit, DueCommit } from '../../src/commit/core/commit-queue.ts';
import type { Gid, LogIndex, NodeId } from '../../src/runtime/ids.ts';
import { isAtWork, takeCopy } from './copies.ts';
import type { Tx, Write } from './locks.ts';
import type { SimNode } from './node.ts';
import { DATABASE, type Backend, type HistoryEntry, type PostgresModel, type Reply } from './postgres.ts';
import { Violation } from './trace.ts';
import { damageInTransfer } from './transfers.ts';

/** The number of fetches of client-prepared transactions that are slow in each run of a proxy. */
const SLOW_FETCHES = 20;
/** Later entries change no identical rows, because replays that all conflict may be slower than the clients. */
const LAST_CONFLICTING_ENTRY = 300;
const MOST_WAITS_FOR_LATER = 10;

interface CatchUp {
  readonly gid: Gid;
  readonly index: LogIndex;
  readonly database: string;
  cancelled: boolean;
  /** How often the replay was found waiting for a later entry that stayed prepared. */
  waitsForLater: number;
  backend: Backend | undefined;
}

interface ServerState {
  readonly progress: CommitProgress;
  readonly prepared: ReadonlyMap<Gid, string>;
  readonly hasSlot: boolean;
}

/**
 * Milliseconds that a node waits for an absent donor before it reclones, when the other donors have lost the history.
 */
const COPY_AFTER = 1000;

/** Performs the core's effects on PostgreSQL during one run of a proxy: replays, commits, rollbacks and catch-up. */
export class Replica {
  readonly #node: SimNode;
  readonly #run: number;
  /** The server's `Process.life` when the proxy last connected. */
  #life = -1;
  /** The number of commands that the server may still be running. Reading its state must wait for them. */
  #inFlight = 0;
  #needsRead = true;
  #isReading = false;
  /**
   * The number of times that the server's state was read. The result of a commit that began before the latest read is
   * ignored, because that read covers it.
   */
  #stateReads = 0;
  /**
   * `#connection` is incremented when the connections to the server break. `#making` is its value when the creation of
   * the slot began.
   */
  #connection = 0;
  #making = -1;
  readonly #sources = new Set<Gid>();
  readonly #replays = new Map<Gid, Backend>();
  readonly #catchUps = new Map<Gid, CatchUp>();
  /** The backend of each unprepared transaction. */
  readonly #unprepared = new Map<Gid, Backend>();
  /** The generation at which the proxy acquired the committer's replication origin. */
  #origin = 0;
  #clientPreparedFetches = 0;
  readonly #troubles: CatchUpProblems;
  #order: CommitLanes;
  readonly #lanes: { commits: DueCommit[]; committing: boolean }[];
  /**
   * The log index up to which all entries are known to be committed, and the last such index persisted in the server.
   */
  #lastCommitted = 0 as LogIndex;
  #persisted = 0 as LogIndex;
  /** The server's progress when its state was last read, and the last index that a single lane has committed. */
  #found = new CommitProgress([]);
  #singly = 0 as LogIndex;
  /** Set when a commit fails. No later commit may start until the server's state has been read again. */
  #stopped = false;
  /** The abandoned transactions that the last sweep found. */
  #suspects: ReadonlySet<Gid> = new Set();

  constructor(node: SimNode) {
    this.#node = node;
    this.#run = node.run;
    const lanes = node.isFollower ? 1 : node.world.rng.pick(node.world.settings.lanes);
    this.#order = new CommitLanes(lanes);
    this.#lanes = Array.from({ length: lanes }, () => ({ commits: [], committing: false }));
    this.#troubles = new CatchUpProblems(
      () => node.now,
      (isSo) => {
        if (isSo) node.world.count('found that what it lacks is gone');
        node.feed({ type: 'history-gone', isLost: isSo });
      },
    );
  }

  /** Whether the server's state has been read since its last start, and no recovery is pending. */
  get isUp(): boolean {
    return !this.#needsRead && this.#life === this.#node.postgres.process.life;
  }

  start(): void {
    this.#poll();
    this.#watch();
    this.#sweepLater();
  }

  /** Sends a command that must finish before the server's state is read again. */
  call<T>(backend: Backend, command: (reply: Reply<T>) => void, reply: Reply<T>): void {
    this.#inFlight++;
    this.#node.postgres.call<T>(this.#node.process, backend, command, (result) => {
      this.#inFlight--;
      reply(result);
    });
  }

  #connect(): Backend {
    return this.#node.postgres.connect(this.#run);
  }

  // ---- reading the server's state

  /** Handles the loss of the connections that were opened while the server's `Process.life` was `life`. */
  onServerGone(life: number): void {
    if (life !== this.#life) return;
    this.#connection += 1;
    this.recover();
    this.#node.feed({ type: 'postgres-down' });
  }

  recover(): void {
    this.#needsRead = this.#stopped = true;
    this.#troubles.clear();
    this.#order.stop();
    for (const lane of this.#lanes) lane.commits = [];
  }

  /** The log index up to which the server can prove its commits after any crash. */
  get persisted(): LogIndex {
    return this.#lanes.length === 1 ? this.#found.provenBy(this.#singly) : this.#persisted;
  }

  /**
   * Occasionally persists the committed index. A single lane needs no such record, because its origin has the index.
   */
  #persistProgress(): void {
    const index = this.#lastCommitted;
    const { postgres, world } = this.#node;
    if (!this.isUp || this.#lanes.length === 1 || index <= this.#persisted || world.rng.chance(0.9)) return;
    const backend = this.#connect();
    const persist = (reply: Reply<null>): void => {
      postgres.advanceOrigin(index);
      reply({ ok: true, value: null });
    };
    this.call(backend, persist, (result) => {
      postgres.close(backend);
      if (result.ok) this.#persisted = index;
    });
  }

  #poll(): void {
    const { loop, rng } = this.#node.world;
    loop.in(this.#node.process, rng.between(3, 15), () => {
      this.#readState();
      this.#persistProgress();
      this.#poll();
    });
  }

  #readState(): void {
    const { postgres, process, world } = this.#node;
    if (!this.#needsRead || this.#isReading || this.#inFlight > 0 || !postgres.process.alive) return;
    this.#isReading = true;
    const { life } = postgres.process;
    const backend = this.#connect();
    const query = (reply: Reply<ServerState>): void => {
      if (!postgres.terminateBefore(this.#run) || !postgres.takeOrigin()) {
        world.loop.in(postgres.process, 1, () => query(reply));
        return;
      }
      // After the loss of the log, the server is ahead of it, and cannot be used until the peers have sent the log
      // again.
      if (postgres.progress.highest > this.#node.raft.durableIndex) return reply({ ok: false, sqlstate: 'log-behind' });
      this.#origin = postgres.originGeneration;
      const prepared = new Map([...postgres.prepared].map(([gid, tx]) => [gid, tx.database]));
      for (const gid of this.#unprepared.keys()) prepared.set(gid, DATABASE);
      reply({ ok: true, value: { progress: postgres.progress, prepared, hasSlot: postgres.slot.isThere } });
    };
    postgres.call<ServerState>(process, backend, query, (result) => {
      this.#isReading = false;
      if (!result.ok || this.#inFlight > 0 || life !== postgres.process.life) return;
      this.#needsRead = this.#stopped = false;
      this.#life = life;
      this.#stateReads += 1;
      this.#order = new CommitLanes(this.#lanes.length);
      for (const [gid, tx] of postgres.prepared) if (tx.kind === 'client') this.#node.decode(gid, tx);
      for (const [gid, { tx }] of this.#unprepared) if (tx?.isUnprepared === true) this.#node.decode(gid, tx);
      const { progress, prepared, hasSlot } = result.value;
      this.#found = progress;
      if (progress.contiguous > this.#lastCommitted || !progress.has(this.#lastCommitted))
        this.#lastCommitted = progress.contiguous;
      if (progress.highest > this.#lastCommitted) world.count('found overtaken commits');
      this.#node.feed({ type: 'readiness', problem: hasSlot ? undefined : 'its slot is being made anew' });
      if (!hasSlot && this.#making !== this.#connection) this.#createSlot(this.#connection);
      this.#node.feed({ type: 'postgres-up', committed: this.#lastCommitted, progress, prepared });
    });
  }

  /** Creates the live slot, as DatabaseSlots does. Meanwhile the node replays and votes, but accepts no writes. */
  #createSlot(connection: number): void {
    this.#making = connection;
    const { postgres, process, clients, world } = this.#node;
    const backend = this.#connect();
    const make = (reply: Reply<null>): void =>
      postgres.createSlot(backend, (pid) => world.loop.in(process, 0.5, () => clients.abortForConflict(pid)), reply);
    postgres.call<null>(process, backend, make, (result) => {
      postgres.close(backend);
      if (connection !== this.#connection) return;
      if (!result.ok) return world.loop.in(process, world.rng.between(1, 5), () => this.#createSlot(connection));
      this.#making = -1;
      world.count('live slots made anew');
      this.#node.feed({ type: 'readiness', problem: undefined });
    });
  }

  // ---- replays

  keep(gid: Gid): void {
    this.#sources.add(gid);
  }

  release(gid: Gid): void {
    this.#sources.delete(gid);
  }

  apply(gid: Gid): void {
    const { world, postgres } = this.#node;
    if (!this.#sources.has(gid)) {
      const error = { sqlstate: 'XX000', message: 'the changes are not here' };
      return this.#node.feed({ type: 'applied', gid, error });
    }
    const backend = this.#connect();
    this.#node.reportSchemaChange(gid);
    this.#replays.set(gid, backend);
    const replayWhenWhole: Parameters<typeof this.call>[1] = (reply) => {
      const due = world.oracle.partlyDecoded.get(gid);
      if (due === undefined) return this.#replay(backend, gid, world.oracle.payload(gid), reply);
      if (world.loop.now > due) return reply({ ok: false, sqlstate: '58030' });
      world.loop.in(postgres.process, world.settings.voteTimeout / 20, () => {
        if (!backend.closed) replayWhenWhole(reply);
      });
    };
    this.call(backend, replayWhenWhole, (result) => {
      this.#replays.delete(gid);
      postgres.close(backend);
      if (result.ok) world.oracle.schemaChanges.replayed(gid, this.#node.id);
      if (result.ok) return this.#node.feed({ type: 'applied', gid });
      world.count(`replay ${result.sqlstate}`);
      const error = { sqlstate: result.sqlstate, message: 'replay failed' };
      this.#node.feed({ type: 'applied', gid, error });
    });
  }

  #replay(backend: Backend, gid: Gid, decoded: readonly Write[], reply: Reply<Tx>, extraLock?: string): void {
    const { world, postgres } = this.#node;
    const writes = decoded.length > 0 && world.damagesTransfer() ? damageInTransfer(world.rng, gid, decoded) : decoded;
    if (writes === undefined) reply({ ok: false, sqlstate: 'XX001' });
    else postgres.replay(backend, gid, writes, reply, extraLock);
  }

  cancelApply(gid: Gid): void {
    const catchUp = this.#catchUps.get(gid);
    if (catchUp !== undefined) {
      catchUp.cancelled = true;
      this.#catchUps.delete(gid);
      this.#troubles.resolved(String(catchUp.index));
    }
    const backend = this.#replays.get(gid) ?? catchUp?.backend;
    if (backend !== undefined) this.#cancel(backend);
  }

  /** Repeats the cancel request until the backend closes, because a request may arrive before the command. */
  #cancel(backend: Backend): void {
    const { world, postgres } = this.#node;
    world.loop.in(postgres.process, world.rng.between(0.1, 1), () => {
      if (backend.closed) return;
      postgres.cancel(backend);
      this.#cancel(backend);
    });
  }

  /** Periodically reports the lock holders that block replays. */
  #watch(): void {
    const { world, postgres, process } = this.#node;
    world.loop.in(process, world.rng.between(8, 30), () => {
      const running = new Map([
        ...this.#replays,
        ...[...this.#catchUps.values()].map(({ gid, backend }) => [gid, backend] as const),
      ]);
      for (const [gid, backend] of running) {
        const holder = backend?.tx === undefined ? undefined : postgres.locks.holderBefore(backend.tx);
        if (holder === undefined) continue;
        world.count('blocked replays seen');
        const isNamed = holder.kind === 'replay' || holder.state === 'prepared' || holder.isUnprepared;
        const who = isNamed
          ? ({
              type: 'transaction',
              gid: holder.gid!,
              isFetched: world.oracle.isCommittedAnywhere(holder.gid!),
            } as const)
          : ({ type: 'backend', pid: holder.pid, precedence: this.#node.clients.precedence(holder.pid) } as const);
        world.loop.in(process, 0.5, () => {
          this.#node.feed({ type: 'blocked', gid, holder: who });
          if (who.type === 'transaction' && who.isFetched) this.#countWait(gid, who.gid);
        });
      }
      this.#watch();
    });
  }

  /** Detects a replay that keeps waiting for a later log entry, much sooner than the check of liveness would. */
  #countWait(gid: Gid, holder: Gid): void {
    const { core, world, id } = this.#node;
    const one = this.#catchUps.get(gid);
    if (one === undefined || core.participant.state(holder) !== 'decided') return;
    if (world.oracle.commits.get(holder)! > one.index && ++one.waitsForLater > MOST_WAITS_FOR_LATER)
      throw new Violation('catch-up', `log entry ${one.index} waits for the later ${holder} on node ${id}`);
  }

  // ---- commits and rollbacks

  commit(entry: DueCommit): void {
    this.#begin(this.#order.add(entry));
  }

  #begin(assigned: readonly Assigned[]): void {
    for (const { lane, entry } of assigned) {
      this.#lanes[lane].commits.push(entry);
      this.#commitNext(lane);
    }
  }

  /** Sends a lane's next commits in one pipeline. The server runs them in order, even if the proxy has died. */
  #commitNext(number: number): void {
    const lane = this.#lanes[number];
    if (lane.committing || this.#stopped || lane.commits.length === 0) return;
    const { postgres } = this.#node;
    lane.committing = true;
    const [first] = lane.commits;
    const session = this.#unprepared.get(first.gid);
    if (session !== undefined) {
      lane.commits.shift();
      this.#commitUnprepared(session, first, (isDone) => {
        lane.committing = false;
        // Like LocalReplica, treat a failed commit as a lost connection.
        if (!isDone) this.onServerGone(this.#life);
        this.#commitNext(number);
      });
      return;
    }
    const until = lane.commits.findIndex(({ gid }) => this.#unprepared.has(gid));
    const batch = lane.commits.splice(0, until === -1 ? 4 : Math.min(until, 4));
    const backend = this.#connect();
    const stateReads = this.#stateReads;
    const command = (reply: Reply<null>): void => {
      const next = (position: number): void => {
        const entry = batch.at(position);
        if (entry === undefined) return reply({ ok: true, value: null });
        this.#commitAll(entry, () => {
          this.#deliver(() => stateReads === this.#stateReads && this.#onCommitted(entry.index));
          next(position + 1);
        });
      };
      next(0);
    };
    this.call(backend, command, (result) => {
      lane.committing = false;
      postgres.close(backend);
      this.#stopped ||= !result.ok;
      this.#commitNext(number);
    });
  }

  // ---- unprepared transactions

  addUnprepared(gid: Gid, backend: Backend): void {
    this.#unprepared.set(gid, backend);
  }

  removeUnprepared(gid: Gid): void {
    this.#unprepared.delete(gid);
  }

  isUnprepared(gid: Gid): boolean {
    return this.#unprepared.has(gid);
  }

  confirmUnprepared(gid: Gid, isOpen: () => void): void {
    const { postgres, process, world } = this.#node;
    const session = this.#unprepared.get(gid);
    world.loop.in(postgres.process, world.rng.wait(0.3), () => {
      if (session?.tx?.state === 'open' && !session.closed)
        world.loop.in(process, world.rng.wait(0.3), () => {
          if (this === this.#node.replica) isOpen();
        });
    });
  }

  /** Closes the session of an unprepared transaction. Its client may already have left with an unknown outcome. */
  #endUnprepared(gid: Gid, session: Backend): void {
    this.#unprepared.delete(gid);
    this.#node.postgres.hangUp(session);
  }

  /** Commits an unprepared transaction in its own session, which borrows the committer's replication origin. */
  #commitUnprepared(session: Backend, entry: DueCommit, then: (isDone: boolean) => void): void {
    const { postgres, world } = this.#node;
    const part = { entry, name: entry.gid, isLast: true, lanes: this.#lanes.length };
    const [origin, stateReads] = [this.#origin, this.#stateReads];
    const command = (reply: Reply<null>): void => postgres.commitUnprepared(session, part, origin, reply);
    this.call(session, command, (result) => {
      world.count(result.ok ? 'committed by their sessions' : 'lost at COMMIT');
      if (result.ok) {
        this.#endUnprepared(entry.gid, session);
        if (stateReads === this.#stateReads) this.#onCommitted(entry.index);
      }
      then(result.ok);
    });
  }

  /** Commits the transactions of an entry. The last member of a group commits last, and the others in random order. */
  #commitAll(entry: DueCommit, done: () => void): void {
    const { postgres, world, id } = this.#node;
    const last = entry.names[entry.names.length - 1];
    const one = (name: Gid, then: () => void): void =>
      postgres.commitPrepared({ entry, name, isLast: name === last, lanes: this.#lanes.length }, (result) => {
        if (result.ok) return then();
        throw new Violation('I4', `COMMIT PREPARED ${name} (${entry.index}) on node ${id} fails: ${result.sqlstate}`);
      });
    const others = world.rng.shuffle(entry.names.slice(0, -1));
    if (last !== entry.gid) world.count(`committed in parts`);
    let left = others.length;
    if (left === 0) return one(last, done);
    for (const name of others)
      one(name, () => {
        this.#onMemberCommitted(name);
        left -= 1;
        if (left === 0) one(last, done);
      });
  }

  /** Delivers a result to the proxy, unless the proxy has died or restarted. */
  #deliver(callback: () => void): void {
    const { process, run, world } = this.#node;
    if (run === this.#run && process.alive) world.loop.in(process, 0.2, callback);
  }

  #onMemberCommitted(gid: Gid): void {
    this.#deliver(() => this.#node.feed({ type: 'member-committed', gid }));
  }

  #onCommitted(index: LogIndex): void {
    const { reported, assigned } = this.#order.done(index);
    for (const one of reported) {
      this.#lastCommitted = one;
      if (this.#lanes.length === 1) this.#singly = one;
      this.#node.feed({ type: 'committed', index: one });
    }
    this.#begin(assigned);
  }

  rollbackPrepared(gid: Gid): void {
    const { postgres, world } = this.#node;
    const session = this.#unprepared.get(gid);
    if (session !== undefined) {
      const rollBack = (reply: Reply<null>): void => {
        postgres.abort(session);
        reply({ ok: true, value: null });
      };
      postgres.call<null>(this.#node.process, session, rollBack, () => {
        this.#endUnprepared(gid, session);
        world.oracle.rolledBack(this.#node.id, gid);
        this.#node.feed({ type: 'rolled-back', gid });
      });
      return;
    }
    const backend = this.#connect();
    this.call<null>(
      backend,
      (reply) => postgres.rollbackPrepared(gid, reply),
      (result) => {
        postgres.close(backend);
        if (!result.ok && result.sqlstate === '08006') return;
        // A sweep is rolling back the same transaction. Retry, because the real proxy runs all rollbacks in sequence on
        // one connection.
        if (!result.ok && result.sqlstate === '55000') {
          world.loop.in(this.#node.process, 0.5, () => this.rollbackPrepared(gid));
          return;
        }
        if (!result.ok && result.sqlstate !== '42704')
          throw new Violation('rollback', `ROLLBACK PREPARED ${gid} fails: ${result.sqlstate}`);
        if (!result.ok) world.oracle.rolledBack(this.#node.id, gid);
        this.#node.feed({ type: 'rolled-back', gid });
      },
    );
  }

  // ---- abandoned transactions

  #sweepLater(): void {
    const { world, process } = this.#node;
    world.loop.in(process, world.settings.sweepInterval * world.rng.between(0.9, 1.1), () => this.#sweep());
  }

  /**
   * Like LocalReplica, rolls back prepared transactions that the core considers abandoned in two consecutive sweeps.
   */
  #sweep(): void {
    const { postgres, process, core } = this.#node;
    if (!this.isUp) return this.#sweepLater();
    const found = new Set<Gid>();
    const end = (): void => {
      this.#suspects = found;
      this.#sweepLater();
    };
    const backend = this.#connect();
    const query = (reply: Reply<Gid[]>): void => reply({ ok: true, value: [...postgres.prepared.keys()] });
    postgres.call<Gid[]>(process, backend, query, (result) => {
      postgres.close(backend);
      if (!result.ok) return end();
      const next = (position: number): void => {
        const gid = result.value.at(position);
        if (gid === undefined) return end();
        if (!core.isAbandoned(gid)) return next(position + 1);
        found.add(gid);
        if (!this.#suspects.has(gid)) return next(position + 1);
        this.#rollBackAbandoned(gid, () => next(position + 1));
      };
      next(0);
    });
  }

  #rollBackAbandoned(gid: Gid, then: () => void): void {
    const { postgres, process, world } = this.#node;
    const backend = this.#connect();
    const command = (reply: Reply<null>): void => postgres.rollbackPrepared(gid, reply);
    postgres.call<null>(process, backend, command, (result) => {
      postgres.close(backend);
      if (result.ok) world.count('abandoned, rolled back');
      then();
    });
  }

  // ---- catch-up

  catchUp(gid: Gid, index: LogIndex, database: string): void {
    if (this.#catchUps.has(gid)) throw new Violation('catch-up', `${gid} is asked for twice on node ${this.#node.id}`);
    const one: CatchUp = { gid, index, database, cancelled: false, waitsForLater: 0, backend: undefined };
    this.#catchUps.set(gid, one);
    this.#fetch(one);
  }

  #fetch(one: CatchUp): void {
    const { world, postgres } = this.#node;
    // A donor must read its WAL from the start of a client-prepared transaction, which is slow. Later in a long
    // catch-up, the donor has read ahead.
    const latency =
      world.oracle.clientPrepared.asked.has(one.gid) && this.#clientPreparedFetches++ < SLOW_FETCHES ? 40 : 2;
    world.loop.in(this.#node.process, world.rng.wait(latency), () => {
      if (one.cancelled || postgres.process.life !== this.#life) return;
      const found = this.#fromDonors(one.index, ({ history }) => history.find(({ index }) => index === one.index));
      if (found === undefined) return this.#fetch(one);
      if (found.gid !== one.gid)
        throw new Violation('one log', `a donor has ${found.gid} at ${one.index}, not ${one.gid}`);
      this.#replayMissing(one, found);
    });
  }

  #replayMissing(one: CatchUp, { writes }: HistoryEntry): void {
    const { world, postgres } = this.#node;
    const backend = this.#connect();
    one.backend = backend;
    const isConflicting = world.settings.hasIdenticalRows && one.index <= LAST_CONFLICTING_ENTRY;
    const extraLock = isConflicting ? `identical row ${one.index % 2}` : undefined;
    this.call(
      backend,
      (reply) => this.#replay(backend, one.gid, writes, reply, extraLock),
      (result) => {
        postgres.close(backend);
        one.backend = undefined;
        if (!result.ok) {
          world.count(`catch-up ${result.sqlstate}`);
          if (!one.cancelled) this.#fetch(one);
          return;
        }
        world.count('catch-ups');
        if (!one.cancelled) this.#catchUps.delete(one.gid);
        this.#node.feed({ type: 'caught-up', gid: one.gid, index: one.index, database: one.database });
      },
    );
  }

  /** Asks the other nodes in random order for history that starts at log index `first`. */
  #fromDonors<T>(
    first: number,
    read: (donor: PostgresModel, hasAll: (index: LogIndex) => boolean) => T | undefined,
  ): T | undefined {
    const { world, id } = this.#node;
    const gone = new Set<NodeId>();
    const others = world.nodes.filter((one) => one.id !== id && !one.isFollower);
    for (const donor of world.rng.shuffle([...others])) {
      const isUsable = donor.process.alive && !donor.process.stopped && donor.postgres.process.alive;
      if (!isUsable || !world.network.isReachable(donor.id, id)) continue;
      if (donor.postgres.historyFrom >= first) {
        gone.add(donor.id);
        continue;
      }
      const found = read(donor.postgres, (index) => world.oracle.hasAll(donor.postgres, index));
      if (found === undefined) continue;
      this.#troubles.resolved(String(first));
      return found;
    }
    this.#troubles.failed(String(first), 'no donor', gone);
    this.#takeCopyIfHopeless(others.length);
    return undefined;
  }

  get lacksHistory(): boolean {
    return this.#troubles.lostHistory !== undefined;
  }

  /**
   * Like Recloner, reclones the node if all donors have lost the history that it needs, or the remaining donors stay
   * absent for too long.
   */
  #takeCopyIfHopeless(others: number): void {
    const { world, core, now, id } = this.#node;
    const lost = this.#troubles.lostHistory;
    if (lost === undefined || core.state === 'member') return;
    if (lost.gone.size < others && now - lost.since < COPY_AFTER) return;
    // Keep the proxy running until a copy is possible, because a small cluster decides nothing without its vote.
    if (world.oracle.members.has(id) || !this.#hasDonor()) return;
    world.count('copies for want of history');
    world.loop.after(0, () => takeCopy(world, this.#node));
  }

  /** Whether a running member is reachable. Without a leader, the membership is unknown. */
  #hasDonor(): boolean {
    const { world, raft, id } = this.#node;
    return (
      raft.leader !== null &&
      world.nodes.some((one) => one.id !== id && isAtWork(one) && world.network.isReachable(one.id, id))
    );
  }

  fillGap(from: LogIndex, to: LogIndex): void {
    const { world } = this.#node;
    world.loop.in(this.#node.process, world.rng.wait(10), () => {
      const entries = this.#fromDonors(from + 1, ({ history }, hasAll) => {
        if (!hasAll(to)) return undefined;
        return history.filter(({ index }) => index > from && index <= to).sort((a, b) => a.index - b.index);
      });
      if (entries === undefined) return this.fillGap(from, to);
      world.count('gaps filled');
      let before = from;
      const decided = entries.map(({ index, gid, members, database }): DecidedCommit => {
        const least = world.oracle.dependsOn(gid);
        const dependsOn = world.rng.chance(0.5) ? least : before;
        before = index;
        return { index, gid, members, database, time: 0, dependsOn, notify: false };
      });
      this.#node.feed({ type: 'gap-filled', from, to, entries: decided });
    });
  }
}
