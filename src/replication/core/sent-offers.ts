import type { Gid, LogIndex, NodeId } from '../../runtime/ids.ts';
import { OFFER_LIFETIME, REPEAT_INTERVAL, type HeadStartMessage, type Offer } from './offer.ts';

/** A streamed block of a transaction has been decoded. The lengths count the bytes of all its blocks. */
interface Block {
  readonly type: 'block';
  readonly key: Gid;
  readonly xid: number;
  readonly database: string;
  readonly length: number;
  /** The number of leading bytes that no rollback to a savepoint can undo. */
  readonly stable: number;
  readonly dependsOn: LogIndex;
  /** Returns the transaction or subtransaction that wrote the last row within this many leading bytes. */
  readonly lastWriterWithin: (length: number) => number;
}

interface Verified {
  readonly type: 'verified';
  readonly key: Gid;
  readonly prefix: Prefix;
  readonly isAlive: boolean;
  /** See `Offer`. Once true, it stays so for the session. */
  readonly maySkipChecks: boolean;
}

/** `key` is a transaction's name in the spool. */
export type OriginEvent =
  | Block
  /** `backend` is undefined if no client of this proxy runs the transaction. */
  | { readonly type: 'found'; readonly key: Gid; readonly backend: number | undefined }
  | Verified
  /** The decoder has read a rollback to a savepoint. */
  | { readonly type: 'truncated'; readonly key: Gid; readonly kept: number; readonly undone: number }
  | { readonly type: 'named'; readonly key: Gid; readonly gid: Gid }
  | { readonly type: 'ended'; readonly key: Gid }
  /** A session holds back a reply that may report a rollback, or has ended. */
  | { readonly type: 'reply-held'; readonly request: number; readonly backend: number }
  | { readonly type: 'checked'; readonly request: number; readonly aborted: ReadonlySet<number> }
  | { readonly type: 'confirmed'; readonly from: NodeId; readonly name: Gid }
  | { readonly type: 'tick' };

export type OriginEffect =
  | { readonly type: 'send'; readonly to: NodeId; readonly message: HeadStartMessage }
  /** The bytes of the offer must be readable from now on. */
  | { readonly type: 'offered'; readonly key: Gid; readonly offer: Offer }
  | { readonly type: 'find'; readonly key: Gid; readonly xid: number; readonly database: string }
  /** Makes the session watch for rollbacks, and only then asks PostgreSQL whether the last writer has aborted. */
  | {
      readonly type: 'verify';
      readonly key: Gid;
      readonly database: string;
      readonly backend: number;
      readonly prefix: Prefix;
    }
  /** Asks PostgreSQL which of these transactions and subtransactions have aborted. */
  | { readonly type: 'check'; readonly request: number; readonly xids: readonly number[] }
  /** Lets the reply pass. `isOffered` is false if the session need not watch any longer. */
  | { readonly type: 'release-reply'; readonly request: number; readonly isOffered: boolean };

/** The first bytes of a transaction. A rollback undoes a suffix, so they are intact unless `lastWriter` has aborted. */
export interface Prefix {
  readonly length: number;
  readonly dependsOn: LogIndex;
  readonly lastWriter: number;
}

interface Transaction {
  readonly database: string;
  backend: number | undefined;
  /** The number of bytes at the end that are not offered while a rollback to a savepoint can undo them. */
  margin: number;
  /** The prefix that is being verified, and the longer one that waits for that. */
  verifying: Prefix | undefined;
  next: Prefix | undefined;
  sent: { offer: Offer; lastWriter: number; readonly recipients: Set<NodeId> } | undefined;
}

interface Withdrawal {
  readonly backend: number | undefined;
  readonly unconfirmed: Set<NodeId>;
  readonly expiresAt: number;
}

export interface SentOffersOptions {
  /** The beginning of the offers' names, which no other run of a proxy uses. */
  readonly namePrefix: string;
  readonly firstMargin: number;
  /** Returns the other members, if they understand offers. */
  readonly peers: () => readonly NodeId[];
}

/**
 * Decides which changes of this node's running transactions are offered, and when a session may report a rollback
 * (docs/internals/head-start.md).
 */
export class SentOffers {
  readonly #options: SentOffersOptions;
  readonly #transactions = new Map<Gid, Transaction>();
  /** By the offer's name. */
  readonly #withdrawals = new Map<Gid, Withdrawal>();
  readonly #heldReplies = new Map<number, { readonly backend: number; isChecked: boolean }>();
  #effects: OriginEffect[] = [];
  #names = 0;
  #now = 0;
  #repeatAt = 0;

  constructor(options: SentOffersOptions) {
    this.#options = options;
  }

  get needsTicks(): boolean {
    return this.#transactions.size + this.#withdrawals.size > 0;
  }

  get keys(): Gid[] {
    return [...this.#transactions.keys()];
  }

  offerOf(key: Gid): Offer | undefined {
    return this.#transactions.get(key)?.sent?.offer;
  }

  /** Returns the key of the transaction whose current offer has this name. */
  keyOf(name: Gid): Gid | undefined {
    return this.#transactions.entries().find(([, { sent }]) => sent?.offer.name === name)?.[0];
  }

  /** `now` is in monotonic milliseconds. */
  step(event: OriginEvent, now: number): OriginEffect[] {
    this.#now = now;
    this.#handle(event);
    this.#releaseReplies();
    const effects = this.#effects;
    this.#effects = [];
    return effects;
  }

  #handle(event: OriginEvent): void {
    switch (event.type) {
      case 'block':
        return this.#onBlock(event);
      case 'found':
        return this.#onFound(event.key, event.backend);
      case 'verified':
        return this.#onVerified(event);
      case 'truncated':
        return this.#onTruncated(event.key, event.kept, event.undone);
      case 'named':
        return this.#onNamed(event.key, event.gid);
      case 'ended':
        return this.#end(event.key);
      case 'reply-held':
        return this.#onReplyHeld(event.request, event.backend);
      case 'checked':
        return this.#onChecked(event.request, event.aborted);
      case 'confirmed':
        return this.#stopAwaiting(event.name, event.from);
      case 'tick':
        return this.#onTick();
    }
  }

  #onBlock({ key, xid, database, length, stable, dependsOn, lastWriterWithin }: Block): void {
    const transaction = this.#transactions.get(key) ?? this.#begin(key, xid, database);
    const wanted = Math.max(stable, length - transaction.margin);
    if (wanted <= ((transaction.verifying ?? transaction.sent?.offer)?.length ?? 0)) return;
    transaction.next = { length: wanted, dependsOn, lastWriter: lastWriterWithin(wanted) };
    this.#verifyNext(key, transaction);
  }

  #begin(key: Gid, xid: number, database: string): Transaction {
    const margin = this.#options.firstMargin;
    const begun = { database, backend: undefined, margin, verifying: undefined, next: undefined, sent: undefined };
    this.#transactions.set(key, begun);
    this.#effects.push({ type: 'find', key, xid, database });
    return begun;
  }

  #onFound(key: Gid, backend: number | undefined): void {
    const transaction = this.#transactions.get(key);
    if (transaction === undefined) return;
    transaction.backend = backend;
    this.#verifyNext(key, transaction);
  }

  /** The decoder lags, so it can deliver rows whose rollback the client has already been told of. */
  #verifyNext(key: Gid, transaction: Transaction): void {
    const { database, backend, verifying, next } = transaction;
    if (backend === undefined || verifying !== undefined || next === undefined) return;
    [transaction.verifying, transaction.next] = [next, undefined];
    this.#effects.push({ type: 'verify', key, database, backend, prefix: next });
  }

  #onVerified({ key, prefix, isAlive, maySkipChecks }: Verified): void {
    const transaction = this.#transactions.get(key);
    if (transaction?.verifying !== prefix) return;
    transaction.verifying = undefined;
    if (isAlive) {
      const { length, dependsOn, lastWriter } = prefix;
      const { sent, database } = transaction;
      const name = sent?.offer.name ?? (`${this.#options.namePrefix}${++this.#names}` as Gid);
      const recipients = sent?.recipients ?? new Set();
      transaction.sent = { offer: { name, database, length, dependsOn, maySkipChecks }, lastWriter, recipients };
      this.#effects.push({ type: 'offered', key, offer: transaction.sent.offer });
      this.#sendOffer(transaction);
    }
    this.#verifyNext(key, transaction);
  }

  #sendOffer({ sent }: Transaction): void {
    if (sent === undefined) return;
    for (const to of this.#options.peers()) {
      sent.recipients.add(to);
      this.#effects.push({ type: 'send', to, message: { t: 'offer', ...sent.offer } });
    }
  }

  /**
   * Withdraws an offer that has lost bytes. The next block makes a new one, which the members replay from the start.
   * The margin at least doubles each time, so that happens only a few times.
   */
  #onTruncated(key: Gid, kept: number, undone: number): void {
    const transaction = this.#transactions.get(key);
    if (transaction === undefined) return;
    transaction.margin = Math.max(transaction.margin, 2 * undone);
    this.#dropUndone(key, transaction, ({ length }) => length > kept);
  }

  #dropUndone(key: Gid, transaction: Transaction, isUndone: (prefix: Prefix) => boolean): void {
    const { sent, verifying, next } = transaction;
    if (next !== undefined && isUndone(next)) transaction.next = undefined;
    if (verifying !== undefined && isUndone(verifying)) transaction.verifying = undefined;
    if (sent !== undefined && isUndone({ ...sent.offer, lastWriter: sent.lastWriter })) this.#withdraw(transaction);
    this.#verifyNext(key, transaction);
  }

  #onNamed(key: Gid, gid: Gid): void {
    this.#end(gid);
    const transaction = this.#transactions.get(key);
    this.#transactions.delete(key);
    if (transaction?.sent === undefined) return;
    transaction.verifying = transaction.next = undefined;
    transaction.sent.offer = { ...transaction.sent.offer, gid };
    this.#transactions.set(gid, transaction);
    this.#effects.push({ type: 'offered', key: gid, offer: transaction.sent.offer });
    this.#sendOffer(transaction);
  }

  #end(key: Gid): void {
    const transaction = this.#transactions.get(key);
    this.#transactions.delete(key);
    if (transaction !== undefined) this.#withdraw(transaction);
  }

  #withdraw(transaction: Transaction): void {
    const { sent, backend } = transaction;
    transaction.sent = undefined;
    if (sent === undefined || sent.recipients.size === 0) return;
    const { name } = sent.offer;
    this.#withdrawals.set(name, { backend, unconfirmed: sent.recipients, expiresAt: this.#now + OFFER_LIFETIME });
    for (const to of sent.recipients) this.#effects.push({ type: 'send', to, message: { t: 'offer-end', name } });
  }

  #stopAwaiting(name: Gid, node: NodeId): void {
    const unconfirmed = this.#withdrawals.get(name)?.unconfirmed;
    unconfirmed?.delete(node);
    if (unconfirmed?.size === 0) this.#withdrawals.delete(name);
  }

  /** Returns the transactions of a backend that have no gid yet. The commit protocol decides the end of the others. */
  #runningIn(backend: number): [Gid, Transaction][] {
    return [...this.#transactions].filter(([, one]) => one.backend === backend && one.sent?.offer.gid === undefined);
  }

  #lastWritersIn(backend: number): number[] {
    const prefixes = this.#runningIn(backend).flatMap(([, { sent, verifying }]) => [sent, verifying]);
    return prefixes.flatMap((prefix) => prefix?.lastWriter ?? []);
  }

  #onReplyHeld(request: number, backend: number): void {
    const xids = this.#lastWritersIn(backend);
    this.#heldReplies.set(request, { backend, isChecked: xids.length === 0 });
    if (xids.length > 0) this.#effects.push({ type: 'check', request, xids });
  }

  #onChecked(request: number, aborted: ReadonlySet<number>): void {
    const held = this.#heldReplies.get(request);
    if (held === undefined) return;
    held.isChecked = true;
    for (const [key, transaction] of this.#runningIn(held.backend))
      this.#dropUndone(key, transaction, ({ lastWriter }) => aborted.has(lastWriter));
  }

  #releaseReplies(): void {
    for (const [request, { backend, isChecked }] of this.#heldReplies) {
      if (!isChecked || this.#withdrawals.values().some((one) => one.backend === backend)) continue;
      this.#heldReplies.delete(request);
      this.#effects.push({ type: 'release-reply', request, isOffered: this.#lastWritersIn(backend).length > 0 });
    }
  }

  /** A withdrawal is repeated at each tick, because a client may be waiting for it. */
  #onTick(): void {
    const peers = this.#options.peers();
    for (const [name, { unconfirmed, expiresAt }] of this.#withdrawals) {
      for (const to of unconfirmed) {
        if (this.#now >= expiresAt || !peers.includes(to)) this.#stopAwaiting(name, to);
        else this.#effects.push({ type: 'send', to, message: { t: 'offer-end', name } });
      }
    }
    if (this.#now < this.#repeatAt) return;
    this.#repeatAt = this.#now + REPEAT_INTERVAL;
    for (const transaction of this.#transactions.values()) this.#sendOffer(transaction);
  }
}
