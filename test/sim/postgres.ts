import type { DecidedCommit } from '../../src/commit/core/commit-queue.ts';
import { CommitProgress } from '../../src/commit/core/commit-progress.ts';
import type { Gid, LogIndex } from '../../src/runtime/ids.ts';
import { Locks, type Tx, type Write } from './locks.ts';
import { Process, type Loop } from './loop.ts';
import type { Rng } from './rng.ts';
import { LiveSlot } from './slot.ts';
import { Violation } from './trace.ts';

/** One commit in a server's history, with the changes that the server supplies as a donor. */
export interface HistoryEntry {
  readonly index: LogIndex;
  readonly gid: Gid;
  /** The transactions of the group, if the entry is a group. */
  readonly members?: readonly Gid[] | undefined;
  readonly database: string;
  readonly writes: readonly Write[];
  /** The number of committers at the time of the commit. */
  readonly lanes: number;
}

/** The server's side of a connection from a proxy. */
export interface Backend {
  readonly pid: number;
  /** The values of `SimNode.run` and of the server's `Process.life` when the connection was opened. */
  readonly run: number;
  readonly life: number;
  /**
   * Whether the backend serves a client. A restarted proxy terminates only its own backends, not those of clients,
   * before it reads the server's state.
   */
  readonly isClients: boolean;
  tx: Tx | undefined;
  /** The number of commands in flight to the server. They run even if the connection breaks meanwhile. */
  sent: number;
  /** The time until which the backend is stalled. */
  heldUntil: number;
  /** Whether a command is running. */
  busy: boolean;
  /** Whether the proxy has disconnected. The backend then exits as soon as it is idle. */
  orphaned: boolean;
  closed: boolean;
  /** Fails the command in progress with a connection error. */
  broken: () => void;
  /** Called when the connection is lost, whether or not a command is in progress. */
  gone: () => void;
}

type Result<T> = { readonly ok: true; readonly value: T } | { readonly ok: false; readonly sqlstate: string };
export type Reply<T> = (result: Result<T>) => void;

export interface PostgresHooks {
  trace(what: string): void;
  /** Called when a commit becomes durable and visible. */
  committed(entry: HistoryEntry): void;
  rolledBack(gid: Gid): void;
  prepared(tx: Tx): void;
}

/** An operation that waits for the WAL flush. */
interface Unfinished {
  readonly keep: () => void;
  readonly tx: Tx;
  readonly end?: () => void;
}

/** One COMMIT PREPARED of a log entry. A group needs several on its origin. */
export interface CommitPart {
  readonly entry: DecidedCommit;
  readonly name: Gid;
  /** Whether this part completes the entry. */
  readonly isLast: boolean;
  readonly lanes: number;
}

export const DATABASE = 'app';

/** A model of PostgreSQL: rows, locks, prepared transactions, and the committers' replication origins. */
export class PostgresModel {
  readonly process: Process;
  readonly locks: Locks;
  readonly #loop: Loop;
  readonly #rng: Rng;
  readonly #hooks: PostgresHooks;
  /** Rows, prepared transactions and history survive a crash. */
  readonly rows = new Map<string, { value: string; writer: Gid }>();
  readonly prepared = new Map<Gid, Tx>();
  readonly history: HistoryEntry[] = [];
  /** The log index up to which the history was lost with the history slot. */
  historyFrom = 0 as LogIndex;
  readonly slot = new LiveSlot();
  /** Positions of the committers' origins, by the number of lanes. */
  readonly #origins = new Map<number, LogIndex[]>();
  readonly #committed = new Set<LogIndex>();
  /** The committed changes of each group that is only partly committed. */
  readonly #parts = new Map<LogIndex, Write[]>();
  #unfinished = new Set<Unfinished>();
  #finishing = new Set<Gid>();
  readonly #backends = new Set<Backend>();
  readonly #calls = new Set<() => void>();
  #pid = 100;
  slowness = 1;
  /** Whether the disk is full, so that every PREPARE fails. */
  isFull = false;
  /** Whether every PREPARE fails as on a full disk, because its transaction is too large. */
  refusesAll = false;
  /**
   * Incremented whenever the proxy acquires the committer's replication origin to read its position. A session that was
   * to commit under an earlier generation can no longer do so.
   */
  #originGeneration = 0;
  /** The number of sessions that are committing an unprepared transaction under the committer's origin. */
  #committingUnprepared = 0;

  constructor(node: number, loop: Loop, rng: Rng, hooks: PostgresHooks) {
    this.process = new Process(`pg${node}`);
    this.locks = new Locks(loop, this.process);
    this.#loop = loop;
    this.#rng = rng;
    this.#hooks = hooks;
  }

  // ---- connections

  connect(run: number, isClients = false): Backend {
    const backend = {
      pid: this.#pid++,
      run,
      life: this.process.life,
      isClients,
      tx: undefined,
      sent: 0,
      heldUntil: 0,
      busy: false,
      orphaned: false,
      closed: !this.process.alive,
      broken: () => undefined,
      gone: () => undefined,
    };
    this.#backends.add(backend);
    return backend;
  }

  /** Sends a command. The server runs it even if the caller dies meanwhile, but the reply is then dropped. */
  call<T>(caller: Process, backend: Backend, command: (reply: Reply<T>) => void, reply: Reply<T>): void {
    let done = false;
    const callerLife = caller.life;
    const answer = (result: Result<T>) => {
      if (done) return;
      done = true;
      this.#calls.delete(broken);
      if (caller.life === callerLife) this.#loop.in(caller, this.#rng.between(0.05, 0.4), () => reply(result));
    };
    const broken = () => answer({ ok: false, sqlstate: '08006' });
    if (!this.process.alive || backend.closed || backend.life !== this.process.life) return broken();
    this.#calls.add(broken);
    backend.broken = broken;
    backend.sent++;
    const arrive = () => {
      if (backend.closed) {
        broken();
        return;
      }
      if (backend.heldUntil > this.#loop.now) {
        this.#loop.in(this.process, backend.heldUntil - this.#loop.now, arrive);
        return;
      }
      backend.sent--;
      backend.busy = true;
      command((result) => {
        backend.busy = false;
        if (backend.orphaned && backend.sent === 0) {
          this.close(backend);
          this.#reportDisconnect(backend);
        }
        answer(result);
      });
    };
    this.#loop.in(this.process, this.#rng.between(0.05, 0.4), arrive);
  }

  /**
   * Closes a connection that the proxy no longer needs. A broken connection stays until the server notices the break.
   */
  hangUp(backend: Backend): void {
    if (!backend.orphaned) this.close(backend);
  }

  /**
   * Breaks the connection, and stalls the backend for `hold` milliseconds. If the backend survives, it then runs the
   * commands that were sent, although the proxy no longer expects that.
   */
  loseConnection(backend: Backend, hold: number): void {
    backend.heldUntil = this.#loop.now + hold;
    backend.orphaned = true;
    this.#loop.in(this.process, hold, () => this.#closeIfIdle(backend));
    backend.broken();
    this.#reportDisconnect(backend);
  }

  #reportDisconnect(backend: Backend): void {
    backend.gone();
    backend.gone = () => undefined;
  }

  #closeIfIdle(backend: Backend): void {
    if (!backend.busy && backend.sent === 0) this.close(backend);
  }

  close(backend: Backend): void {
    if (backend.closed) return;
    backend.closed = true;
    this.#backends.delete(backend);
    this.abort(backend);
  }

  /** Disconnects the backends of a proxy that has died. Each notices at its next read or write. */
  orphan(run: number): void {
    for (const backend of this.#backends) {
      if (backend.run > run || backend.orphaned) continue;
      backend.orphaned = true;
      if (backend.isClients && this.#rng.chance(0.2)) backend.heldUntil = this.#loop.now + this.#rng.wait(150);
      this.#loop.in(this.process, this.#rng.wait(20), () => this.#closeIfIdle(backend));
    }
  }

  /** Models pg_terminate_backend() for the proxy's own backends from earlier runs. Returns true if none is left. */
  terminateBefore(run: number): boolean {
    let gone = true;
    for (const backend of [...this.#backends]) {
      if (backend.run >= run || backend.isClients) continue;
      backend.orphaned = true;
      if (backend.tx?.state === 'preparing' || (backend.busy && backend.tx === undefined)) gone = false;
      else this.close(backend);
    }
    return gone;
  }

  // ---- statements

  begin(backend: Backend, kind: Tx['kind'], gid: Gid | undefined): Tx {
    if (backend.tx !== undefined) throw new Error('a transaction is already in progress');
    const tx: Tx = {
      kind,
      pid: backend.pid,
      gid,
      database: DATABASE,
      state: 'open',
      writes: new Map(),
      locks: new Set(),
      waiting: undefined,
      isUnprepared: false,
      slot: 0,
    };
    this.slot.begun(tx);
    backend.tx = tx;
    return tx;
  }

  /**
   * Locks and changes one row. `change` gets the transaction's own version, or else the newest committed one, as in
   * READ COMMITTED after a lock wait. It returns the write, or an SQLSTATE that aborts the transaction.
   */
  write(
    backend: Backend,
    key: string,
    change: (value: string | undefined) => string | Omit<Write, 'key' | 'base'>,
    reply: Reply<string>,
  ): void {
    const tx = backend.tx;
    if (tx?.state !== 'open') return reply({ ok: false, sqlstate: '25P02' });
    const failed = (sqlstate: string) => {
      this.abort(backend);
      reply({ ok: false, sqlstate });
    };
    const granted = () => {
      const own = tx.writes.get(key);
      const row = this.rows.get(key);
      const value = own === undefined ? row?.value : own.op === 'delete' ? undefined : own.value;
      const change_ = change(value);
      if (typeof change_ === 'string') {
        failed(change_);
        return;
      }
      const base = own === undefined ? (row?.writer ?? null) : own.base;
      const op =
        own === undefined ? change_.op : base === null ? 'insert' : change_.op === 'delete' ? 'delete' : 'update';
      const { by } = change_;
      tx.writes.set(key, { key, op, base, value: change_.value, ...(by !== undefined && { by }) });
      reply({ ok: true, value: change_.value });
    };
    this.locks.acquire(tx, key, granted, failed);
  }

  /** ROLLBACK, or the end of a failed transaction. */
  abort(backend: Backend): void {
    const { tx } = backend;
    if (tx === undefined) return;
    if (tx.waiting !== undefined) this.locks.stopWaiting(tx, '57014');
    this.#rollBack(tx);
    backend.tx = undefined;
  }

  /** Models pg_cancel_backend(), which has no effect once PREPARE has begun. */
  cancel(backend: Backend): void {
    if (backend.tx?.state === 'open') this.abort(backend);
  }

  /** Models pg_terminate_backend(), which has no effect once PREPARE has begun. */
  terminate(backend: Backend): void {
    if (backend.tx !== undefined && backend.tx.state !== 'open') return;
    this.close(backend);
    this.#reportDisconnect(backend);
  }

  #rollBack(tx: Tx): void {
    if (tx.state !== 'open') return;
    tx.state = 'gone';
    this.locks.release(tx);
  }

  /** Replays a peer's transaction as one command: changes its rows in order, and then prepares it. */
  replay(backend: Backend, gid: Gid, writes: readonly Write[], reply: Reply<Tx>, extraLock?: string): void {
    this.begin(backend, 'replay', gid);
    const next = (position: number): void => {
      const write = writes.at(position);
      if (write === undefined) return this.prepare(backend, gid, reply);
      const change = (value: string | undefined) => {
        if ((value === undefined) === (write.op === 'insert')) return write;
        return write.op === 'insert' ? '23505' : '40001';
      };
      this.write(backend, write.key, change, (result) => {
        if (!result.ok) return reply(result);
        this.#loop.in(this.process, this.#rng.between(0.02, 0.3), () => next(position + 1));
      });
    };
    if (extraLock === undefined || backend.tx === undefined) return next(0);
    this.locks.acquire(
      backend.tx,
      extraLock,
      () => next(0),
      (sqlstate) => reply({ ok: false, sqlstate }),
    );
  }

  // ---- two-phase commit

  prepare(backend: Backend, gid: Gid, reply: Reply<Tx>): void {
    const { tx } = backend;
    if (tx?.state !== 'open') return reply({ ok: false, sqlstate: '25P02' });
    if (this.isFull || this.refusesAll) {
      this.abort(backend);
      return reply({ ok: false, sqlstate: '53100' });
    }
    if (this.prepared.has(gid))
      throw new Violation('duplicate PREPARE', `${gid} is prepared already on ${this.process.name}`);
    tx.gid = gid;
    tx.state = 'preparing';
    const unfinished = {
      tx,
      keep: () => {
        tx.state = 'prepared';
        this.prepared.set(gid, tx);
        this.slot.prepared(tx);
        this.#hooks.prepared(tx);
      },
    };
    this.#sync(
      unfinished,
      () => {
        backend.tx = undefined;
        reply({ ok: true, value: tx });
      },
      backend,
    );
  }

  /** Replaces PREPARE for an unprepared transaction, which stays open while its changes are decoded. */
  hold(backend: Backend, gid: Gid, reply: Reply<Tx>): void {
    const { tx } = backend;
    if (tx?.state !== 'open') return reply({ ok: false, sqlstate: '25P02' });
    tx.gid = gid;
    tx.isUnprepared = true;
    this.slot.prepared(tx);
    this.#hooks.prepared(tx);
    reply({ ok: true, value: tx });
  }

  /** Acquires the committer's replication origin. Returns false while a session is committing under it. */
  takeOrigin(): boolean {
    if (this.#committingUnprepared > 0) return false;
    this.#originGeneration += 1;
    return true;
  }

  get originGeneration(): number {
    return this.#originGeneration;
  }

  /**
   * Commits an unprepared transaction under the committer's origin. Fails if the proxy has acquired that origin again
   * in the meantime.
   */
  commitUnprepared(backend: Backend, part: CommitPart, originGeneration: number, reply: Reply<null>): void {
    const { tx } = backend;
    if (tx?.state !== 'open' || tx.gid !== part.name || originGeneration !== this.#originGeneration)
      return reply({ ok: false, sqlstate: '55006' });
    tx.state = 'preparing';
    this.#committingUnprepared += 1;
    const life = this.process.life;
    const end = (): void => {
      if (life === this.process.life) this.#committingUnprepared -= 1;
    };
    this.#sync({ tx, keep: () => this.#commit(tx, part), end }, () => {
      backend.tx = undefined;
      reply({ ok: true, value: null });
    });
  }

  commitPrepared(part: CommitPart, reply: Reply<null>): void {
    const { name } = part;
    const tx = this.#take(name, reply);
    if (tx === undefined) return;
    this.#sync({ tx, keep: () => this.#commit(tx, part) }, () => {
      this.#finishing.delete(name);
      reply({ ok: true, value: null });
    });
  }

  rollbackPrepared(gid: Gid, reply: Reply<null>): void {
    const tx = this.#take(gid, reply);
    if (tx === undefined) return;
    const keep = () => {
      this.prepared.delete(gid);
      this.locks.release(tx);
      tx.state = 'gone';
      this.#hooks.rolledBack(gid);
    };
    this.#sync({ tx, keep }, () => {
      this.#finishing.delete(gid);
      reply({ ok: true, value: null });
    });
  }

  #take(gid: Gid, reply: Reply<null>): Tx | undefined {
    const tx = this.prepared.get(gid);
    if (tx === undefined) reply({ ok: false, sqlstate: '42704' });
    else if (this.#finishing.has(gid)) reply({ ok: false, sqlstate: '55000' });
    else {
      this.#finishing.add(gid);
      return tx;
    }
    return undefined;
  }

  /** Whether the COMMIT of this index has been carried out here. */
  has(index: LogIndex): boolean {
    return this.#committed.has(index);
  }

  /** Whether `gid` is a committed member of a group that is only partly committed. */
  hasMember(index: number, gid: Gid): boolean {
    return this.#parts.get(index as LogIndex)?.some(({ by }) => by === gid) ?? false;
  }

  get progress(): CommitProgress {
    return new CommitProgress([...this.#origins.values()]);
  }

  /** pg_replication_origin_advance() on the origin of a single lane. */
  advanceOrigin(index: LogIndex): void {
    this.#origins.set(1, [Math.max(index, this.#origins.get(1)?.[0] ?? 0) as LogIndex]);
  }

  #commit(tx: Tx, { entry: { index, gid, members }, name, isLast, lanes }: CommitPart): void {
    this.prepared.delete(name);
    const writes = [...tx.writes.values()];
    this.#hooks.committed({ index, gid: name, database: tx.database, writes, lanes });
    for (const { key, op, value, by } of writes) {
      if (op === 'delete') this.rows.delete(key);
      else this.rows.set(key, { value, writer: by ?? name });
    }
    this.locks.release(tx);
    tx.state = 'gone';
    const all = this.#parts.get(index) ?? [];
    all.push(...(name === gid ? writes : writes.map((write) => ({ ...write, by: name }))));
    this.#parts.set(index, all);
    if (!isLast) return;
    this.#parts.delete(index);
    const entry = { index, gid, members, database: tx.database, writes: all, lanes };
    const positions = this.#origins.get(lanes) ?? Array<LogIndex>(lanes).fill(0 as LogIndex);
    this.#origins.set(lanes, positions);
    positions[index % lanes] = index;
    this.#committed.add(index);
    this.history.push(entry);
  }

  /** Models a WAL flush. A crash during the flush may keep or lose the record. */
  #sync(unfinished: Unfinished, then: () => void, backend?: Backend): void {
    this.#unfinished.add(unfinished);
    const finish = () => {
      const hold = (backend?.heldUntil ?? 0) - this.#loop.now;
      if (hold > 0) {
        this.#loop.in(this.process, hold, finish);
        return;
      }
      if (!this.#unfinished.delete(unfinished)) return;
      unfinished.keep();
      unfinished.end?.();
      then();
    };
    this.#loop.in(this.process, this.slowness * this.#rng.between(0.2, 1.2), finish);
  }

  // ---- slots

  /** Drops the history, so that absent nodes must catch up from other donors. */
  loseHistory(): void {
    this.historyFrom = this.progress.highest;
  }

  /**
   * Creates the live slot, after all transactions in progress have ended. Calls `inTheWay` repeatedly for each client
   * backend that delays the creation.
   */
  createSlot(backend: Backend, inTheWay: (pid: number) => void, reply: Reply<null>): void {
    // The backend can be terminated at any time during the wait.
    backend.busy = false;
    const asked = this.slot.ask();
    const open = [...this.#backends].flatMap(({ tx }) => (tx === undefined ? [] : [tx]));
    const before = new Set([...open, ...this.prepared.values()]);
    const poll = (): void => {
      if (backend.closed) return;
      for (const tx of before) {
        if (tx.state === 'gone') before.delete(tx);
        else if (tx.state === 'open' && tx.kind === 'client') inTheWay(tx.pid);
      }
      if (before.size > 0) return this.#loop.in(this.process, this.#rng.between(0.5, 3), poll);
      this.slot.make(asked);
      reply({ ok: true, value: null });
    };
    poll();
  }

  // ---- start and crash

  start(): void {
    if (!this.process.alive) this.process.start();
  }

  crash(): void {
    if (!this.process.alive) return;
    this.process.die();
    const unfinished = this.#unfinished;
    this.#unfinished = new Set();
    this.#finishing = new Set();
    this.#committingUnprepared = 0;
    // The records are in WAL order, so a prefix of them survives.
    let lost = this.#rng.chance(0.4);
    for (const one of unfinished) {
      lost ||= this.#rng.chance(0.3);
      if (!lost) one.keep();
    }
    for (const backend of this.#backends) {
      backend.closed = true;
      if (backend.tx !== undefined && backend.tx.state !== 'prepared') backend.tx.state = 'gone';
      backend.tx = undefined;
    }
    for (const backend of this.#backends) this.#reportDisconnect(backend);
    this.#backends.clear();
    this.locks.reset(this.prepared.values());
    for (const tx of this.prepared.values()) tx.waiting = undefined;
    for (const broken of [...this.#calls]) broken();
  }

  /** Replaces a stopped server's data with the donor's committed data. Prepared transactions are lost. */
  cloneFrom(donor: PostgresModel): void {
    for (const tx of this.prepared.values()) tx.state = 'gone';
    this.prepared.clear();
    this.locks.reset([]);
    this.rows.clear();
    for (const [key, row] of donor.rows) this.rows.set(key, row);
    this.history.splice(0, this.history.length, ...donor.history);
    this.slot.lose();
    this.#origins.clear();
    for (const [lanes, positions] of donor.#origins) this.#origins.set(lanes, [...positions]);
    this.#committed.clear();
    this.#parts.clear();
    for (const index of donor.#committed) this.#committed.add(index);
    this.loseHistory();
  }

  /** Kills a backend. A PREPARE in progress may or may not take effect. */
  breakConnection(backend: Backend): void {
    for (const one of this.#unfinished) {
      if (one.tx !== backend.tx) continue;
      this.#unfinished.delete(one);
      if (this.#rng.chance(0.5)) {
        one.keep();
      } else {
        one.tx.state = 'gone';
        this.locks.release(one.tx);
      }
      one.end?.();
      backend.tx = undefined;
    }
    this.close(backend);
    backend.broken();
    this.#reportDisconnect(backend);
  }

  backend(pid: number): Backend | undefined {
    for (const backend of this.#backends) if (backend.pid === pid) return backend;
    return undefined;
  }
}
