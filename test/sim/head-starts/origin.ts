import { SentOffers, type OriginEffect, type OriginEvent } from '../../../src/replication/core/sent-offers.ts';
import { logIndex, type Gid, type NodeId } from '../../../src/runtime/ids.ts';
import type { Host, Row } from './world.ts';

const TICK = 100;
const BACKENDS = 2;
const MARGIN = 3;

type WalRecord = Row | { readonly undone: readonly number[] } | 'prepare' | 'abort';

interface Transaction {
  readonly key: Gid;
  readonly xid: number;
  readonly backend: number;
  /** The rows that are not rolled back. */
  rows: Row[];
  /** The open subtransactions, each with its ID and those of its children. */
  readonly savepoints: number[][];
  /** The records that the decoder has not read. */
  readonly wal: WalRecord[];
  readonly spool: Row[];
  isRunning: boolean;
}

/** The state of session/features/rollback-watch.ts. */
interface Session {
  isWatching: boolean;
  isDue: boolean;
  offers: number;
  skipsChecks: boolean;
}

/** Runs clients' transactions on a model of PostgreSQL and its decoder, around the real `SentOffers`. */
export class Origin {
  readonly core: SentOffers;
  /** When each offer was first withdrawn. */
  readonly withdrawnAt = new Map<Gid, number>();
  readonly held = new Map<number, (isOffered: boolean) => void>();
  beginsTransactions = true;
  readonly #host: Host;
  readonly #announce: (gid: Gid, rows: readonly Row[]) => void;
  readonly #transactions = new Map<Gid, Transaction>();
  readonly #sessions = new Map<number, Session>();
  readonly #aborted = new Set<number>();
  /** The requests of sessions that have ended. */
  readonly #ofEnded = new Set<number>();
  #lastId = 0;

  constructor(host: Host, announce: (gid: Gid, rows: readonly Row[]) => void) {
    this.#host = host;
    this.#announce = announce;
    const namePrefix = `open:${host.id}:${host.process.life}:`;
    this.core = new SentOffers({ namePrefix, firstMargin: MARGIN, peers: () => host.peers() });
    for (let i = 0; i < BACKENDS; i++) host.later(20, () => this.#connect());
    this.#tick();
  }

  /** Returns the rows of an offer from `offset` on, or undefined if it is withdrawn. */
  read(name: Gid, offset: number, limit: number): Row[] | undefined {
    const key = this.core.keyOf(name);
    return key && this.#transactions.get(key)?.spool.slice(offset, offset + limit);
  }

  onConfirmed(from: NodeId, name: Gid): void {
    this.#step({ type: 'confirmed', from, name });
  }

  #tick(): void {
    this.#step({ type: 'tick' });
    this.#host.loop.in(this.#host.process, TICK, () => this.#tick());
  }

  #step(event: OriginEvent): void {
    for (const effect of this.core.step(event, this.#host.loop.now)) this.#perform(effect);
  }

  #perform(effect: OriginEffect): void {
    const host = this.#host;
    switch (effect.type) {
      case 'send':
        if (effect.message.t === 'offer-end') this.withdrawnAt.getOrInsert(effect.message.name, host.loop.now);
        return host.send(effect.to, effect.message);
      case 'offered':
        return;
      case 'find':
        return this.#ask(() => {
          const transaction = this.#transactions.get(effect.key);
          return { type: 'found', key: effect.key, backend: transaction?.isRunning ? transaction.backend : undefined };
        });
      case 'verify':
        return host.later(3, () => {
          const session = this.#sessions.get(effect.backend);
          if (session !== undefined)
            Object.assign(session, { isWatching: true, isDue: true, offers: session.offers + 1 });
          const isAlive = (): boolean => session !== undefined && !this.#aborted.has(effect.prefix.lastWriter);
          const maySkipChecks = session?.skipsChecks === true;
          this.#ask(() => ({ ...effect, type: 'verified', isAlive: isAlive(), maySkipChecks }));
        });
      case 'check': {
        const isUndone = (xid: number): boolean => this.#ofEnded.has(effect.request) || this.#aborted.has(xid);
        return this.#ask(() => ({ ...effect, type: 'checked', aborted: new Set(effect.xids.filter(isUndone)) }));
      }
      case 'release-reply':
        this.held.get(effect.request)?.(effect.isOffered);
        this.held.delete(effect.request);
    }
  }

  /** Runs a query. Its answer can be outdated when it arrives. */
  #ask(query: () => OriginEvent): void {
    this.#host.later(3, () => {
      const event = query();
      this.#host.later(6, () => this.#step(event));
    });
  }

  // ---- Clients

  #connect(): void {
    const backend = ++this.#lastId;
    this.#sessions.set(backend, { isWatching: false, isDue: false, offers: 0, skipsChecks: false });
    this.#begin(backend);
  }

  #begin(backend: number): void {
    if (!this.beginsTransactions) return;
    const xid = ++this.#lastId;
    const key = `unnamed:${xid}` as Gid;
    const transaction = { key, xid, backend, rows: [], savepoints: [], wal: [], spool: [], isRunning: true };
    this.#transactions.set(key, transaction);
    this.#decode(transaction, this.#host.rng.pick([2, 10, 60]));
    this.#nextStatement(transaction);
  }

  #nextStatement(transaction: Transaction): void {
    const { rng } = this.#host;
    const { savepoints } = transaction;
    const next = (): void => this.#nextStatement(transaction);
    const write = (): void => this.#write(transaction, () => this.#reply(transaction, [], false, next));
    const statements = [
      ...[write, write, write, write, write, write],
      () => {
        this.#savepoint(transaction);
        write();
      },
      () => {
        const released = savepoints.pop() ?? [];
        savepoints.at(-1)?.push(...released);
        next();
      },
      () => this.#reply(transaction, this.#rollBackTo(transaction, rng.below(savepoints.length)), true, next),
      // An exception block rolls back without the tag ROLLBACK.
      () => {
        const depth = this.#savepoint(transaction);
        this.#write(transaction, () => {
          const undone = this.#rollBackTo(transaction, depth);
          const reply = (): void => this.#reply(transaction, undone, false, next);
          if (rng.chance(0.5)) reply();
          else this.#write(transaction, reply);
        });
      },
      () => this.#end(transaction, rng.pick(['commit', 'commit', 'rollback', 'disconnect'])),
    ];
    this.#host.later(this.beginsTransactions && rng.chance(0.02) ? 700 : 8, rng.pick(statements));
  }

  #savepoint({ savepoints }: Transaction): number {
    return savepoints.push([++this.#lastId]) - 1;
  }

  #write(transaction: Transaction, done: () => void): void {
    const writer = transaction.savepoints.at(-1)?.[0] ?? transaction.xid;
    const session = this.#sessions.get(transaction.backend)!;
    session.skipsChecks ||= this.#host.rng.chance(0.02);
    for (let left = 1 + this.#host.rng.below(8); left > 0; left--) {
      const row = { writer, seen: this.#host.committed, isReportedUndone: false, isUnchecked: session.skipsChecks };
      transaction.rows.push(row);
      transaction.wal.push(row);
    }
    this.#host.later(25, done);
  }

  /** Returns the undone rows. */
  #rollBackTo(transaction: Transaction, depth: number): Row[] {
    const undone = transaction.savepoints.splice(depth).flat();
    for (const xid of undone) this.#aborted.add(xid);
    transaction.wal.push({ undone });
    const { rows } = transaction;
    transaction.rows = rows.filter(({ writer }) => !undone.includes(writer));
    return rows.slice(transaction.rows.length);
  }

  #end(transaction: Transaction, how: string): void {
    const { backend, rows, wal, xid } = transaction;
    transaction.isRunning = false;
    wal.push(how === 'commit' ? 'prepare' : 'abort');
    if (how === 'commit') return this.#reply(transaction, [], true, () => this.#begin(backend));
    const abort = (): void => [xid, ...rows.map(({ writer }) => writer)].forEach((one) => this.#aborted.add(one));
    if (how === 'rollback') {
      abort();
      return this.#reply(transaction, rows, true, () => this.#begin(backend));
    }
    // The backend notices the disconnection later.
    this.#host.later(30, abort);
    const session = this.#sessions.get(backend);
    this.#sessions.delete(backend);
    const released = (): void => {
      report(rows);
      this.#connect();
    };
    if (session?.isWatching === true) this.#hold(backend, true, released);
    else released();
  }

  #reply({ backend }: Transaction, undone: readonly Row[], hasTag: boolean, next: () => void): void {
    const session = this.#sessions.get(backend);
    if (session?.isWatching !== true || !(hasTag || session.isDue)) {
      report(undone);
      return next();
    }
    const { offers } = session;
    session.isDue = false;
    this.#hold(backend, false, (isOffered) => {
      if (!isOffered && offers === session.offers) session.isWatching = false;
      report(undone);
      next();
    });
  }

  #hold(backend: number, hasEnded: boolean, release: (isOffered: boolean) => void): void {
    const { loop, counts } = this.#host;
    const [request, since, withdrawals] = [++this.#lastId, loop.now, this.withdrawnAt.size];
    if (hasEnded) this.#ofEnded.add(request);
    this.held.set(request, (isOffered) => {
      if (this.withdrawnAt.size > withdrawals) counts.delayed += 1;
      counts.longestDelay = Math.max(counts.longestDelay, loop.now - since);
      this.#host.later(0.1, () => release(isOffered));
    });
    this.#host.later(0.1, () => this.#step({ type: 'reply-held', request, backend }));
  }

  // ---- The decoder

  #decode(transaction: Transaction, lag: number): void {
    const { key, wal, spool } = transaction;
    const record = wal.at(0);
    if (typeof record === 'string') return this.#onDecodedEnd(transaction, record);
    if (record !== undefined && 'undone' in record) {
      const undone = spool.filter(({ writer }) => record.undone.includes(writer)).length;
      wal.shift();
      if (undone > 0) this.#step({ type: 'truncated', key, kept: spool.length - undone, undone });
      spool.length -= undone;
    } else if (record !== undefined) this.#decodeBlock(transaction);
    this.#host.later(record === undefined ? 20 : lag, () => this.#decode(transaction, lag));
  }

  #decodeBlock({ key, xid, wal, spool }: Transaction): void {
    const end = wal.findIndex((record) => typeof record === 'string' || 'undone' in record);
    spool.push(...(wal.splice(0, end < 0 ? wal.length : end) as Row[]));
    this.#step({
      type: 'block',
      key,
      xid,
      database: 'db',
      length: spool.length,
      stable: spool.findLastIndex(({ writer }) => writer === xid) + 1,
      dependsOn: logIndex(this.#host.committed),
      lastWriterWithin: (length) => spool[length - 1].writer,
    });
  }

  #onDecodedEnd(transaction: Transaction, end: 'prepare' | 'abort'): void {
    const { key, xid, rows } = transaction;
    const { id, process } = this.#host;
    this.#transactions.delete(key);
    if (end === 'abort') return this.#step({ type: 'ended', key });
    const gid = `gid:${id}:${process.life}:${xid}` as Gid;
    this.#transactions.set(gid, transaction);
    this.#step({ type: 'named', key, gid });
    this.#announce(gid, rows);
    this.#host.later(100, () => {
      this.#transactions.delete(gid);
      this.#step({ type: 'ended', key: gid });
    });
  }
}

function report(undone: readonly Row[]): void {
  for (const row of undone) row.isReportedUndone = true;
}
