import { isUtf8 } from 'node:buffer';
import { SENDER_CHANNEL } from '../catalog/sql/constants.ts';
import type { Gid } from '../runtime/ids.ts';
import type { Logger } from '../runtime/log.ts';
import { literal } from '../runtime/sql-text.ts';
import type { ServerConnection } from '../postgres/connection.ts';

/**
 * PostgreSQL requires a channel and a payload to be shorter than these numbers of bytes. A character takes at least one
 * byte, so a text with this many characters is too long, whatever the database's encoding.
 */
const LONGEST_CHANNEL = 64;
const LONGEST_PAYLOAD = 8000;

/** The maximum number of notifications in one VALUES list. */
const BATCH_SIZE = 1000;

/**
 * The timeout in milliseconds for two waits: a session waits until its notifications are delivered, and a delivery
 * waits until the sending transaction's LISTEN or UNLISTEN has taken effect.
 */
const WAIT_TIMEOUT = 1000;

type Deliverer = Pick<ServerConnection, 'query' | 'closed'>;

/** A one-time event. A wait for it ends after WAIT_TIMEOUT at the latest. */
class Signal {
  readonly #waiters: (() => void)[] = [];

  wait(): Promise<void> {
    return new Promise((resolve) => {
      const timer = setTimeout(resolve, WAIT_TIMEOUT);
      this.#waiters.push(() => {
        clearTimeout(timer);
        resolve();
      });
    });
  }

  fire(): void {
    for (const waiter of this.#waiters.splice(0)) waiter();
  }
}

/** The notifications of one transaction. */
interface TransactionNotifications {
  /** The gid of the transaction, or of the group in which it was replayed. */
  readonly gid: Gid;
  /**
   * The contents of the logical messages: channel, a zero byte, and payload. This is a set because NOTIFY delivers
   * identical notifications of one transaction only once.
   */
  readonly messages: Set<string>;
  /** The process ID of the sending backend, if the transaction ran on this node. */
  sender?: string;
  readonly delivery: Signal;
  /** True until all members have committed the transaction. */
  isEarly?: boolean;
}

/**
 * Delivers the notifications of one database's transactions to this node's listeners. A notification is kept in memory,
 * even across a reconnect, until its transaction has committed locally and it has been sent to PostgreSQL. It need not
 * be durable, because listeners lose their sessions when the proxy stops.
 */
export class Notifications {
  readonly #log: Logger;
  /** The notifications of uncommitted transactions. Only a replayed group has more than one element. */
  readonly #waiting = new Map<Gid, readonly TransactionNotifications[]>();
  /** The undelivered notifications of committed transactions, in commit order. */
  readonly #due = new Set<TransactionNotifications>();
  /** The last element of `#due` for each gid. */
  readonly #lastDue = new Map<Gid, TransactionNotifications>();
  readonly #deferred = new Map<Gid, Signal>();
  /** The batch whose COMMIT has had no reply, with the ID of the transaction that delivers it. */
  #inDoubt: { readonly xid: string; readonly batch: readonly TransactionNotifications[] } | undefined;
  #delivering = false;

  constructor(log: Logger) {
    this.#log = log;
  }

  /** Adds a logical message of an uncommitted local transaction: a notification, or the sender's process ID. */
  add(gid: Gid, message: Buffer): void {
    const pending = this.#waiting.get(gid)?.at(0) ?? { gid, messages: new Set<string>(), delivery: new Signal() };
    this.#waiting.set(gid, [pending]);
    const sender = senderIn(message);
    if (sender !== undefined) pending.sender ??= sender;
    else if (isNotification(message)) pending.messages.add(message.toString());
  }

  /**
   * Stores the notifications of another node's transaction, or of each transaction of its group, in place of those from
   * an earlier replay. The sender's process ID is not kept: a local listener may have the same ID, and would mistake
   * the notification for its own. Listeners see the ID of the delivering connection instead, which no client has.
   */
  addReplayed(gid: Gid, transactions: readonly Set<string>[]): void {
    const pending = transactions.map((messages) => ({ gid, messages, delivery: new Signal() }));
    this.#waiting.set(gid, pending);
  }

  /** Discards a transaction's notifications, because it is being rolled back or its replay has failed. */
  forget(gid: Gid): void {
    this.#waiting.delete(gid);
    this.#endDeferral(gid);
  }

  /**
   * Defers the delivery of a transaction's notifications until `release`, because the transaction's LISTEN or UNLISTEN
   * must take effect first.
   */
  deferDelivery(gid: Gid): void {
    this.#deferred.set(gid, new Signal());
  }

  /** Undoes `deferDelivery`, and waits until the notifications have been sent to PostgreSQL, or until WAIT_TIMEOUT. */
  async release(gid: Gid): Promise<void> {
    this.#endDeferral(gid);
    await this.delivery(gid);
  }

  #endDeferral(gid: Gid): void {
    this.#deferred.get(gid)?.fire();
    this.#deferred.delete(gid);
  }

  /**
   * Waits until a committed transaction's notifications have been sent to PostgreSQL, or until WAIT_TIMEOUT. Returns
   * undefined if there is nothing to send, or if `deferDelivery` is in effect for the transaction.
   */
  delivery(gid: Gid): Promise<void> | undefined {
    if (this.#deferred.has(gid)) return undefined;
    // A transaction can be committed before the rest of its group. Its notifications are then still waiting.
    return (this.#lastDue.get(gid) ?? this.#waiting.get(gid)?.at(0))?.delivery.wait();
  }

  /**
   * Queues the notifications of a committed transaction, or of a group with these `members`, for delivery. Calls must
   * be in commit order. If it has notifications, they wait until `whenVisible` calls its argument.
   */
  committed(gid: Gid, members: readonly Gid[] = [], whenVisible?: (release: () => void) => void): void {
    if (this.#waiting.size === 0 && this.#deferred.size === 0) return;
    // A node that has prepared a group's transactions individually has their notifications under their own gids.
    const queued = this.#waiting.get(gid) ?? members.flatMap((member) => this.#waiting.get(member) ?? []);
    if (queued.length > 0 && whenVisible !== undefined) {
      queued[0].isEarly = true;
      whenVisible(() => (queued[0].isEarly = false));
    }
    for (const pending of queued) {
      this.#due.add(pending);
      this.#lastDue.set(pending.gid, pending);
    }
    for (const one of [gid, ...members]) {
      this.#waiting.delete(one);
      if (!this.#lastDue.has(one)) this.#endDeferral(one);
    }
  }

  get areDue(): boolean {
    return this.#due.size > 0;
  }

  /**
   * Sends the due notifications to PostgreSQL. Delivery is at least once: if the connection is lost during a query, the
   * next connection can repeat the notifications of one transaction.
   */
  async deliver(connected: Promise<Deliverer>): Promise<void> {
    if (this.#delivering) return;
    this.#delivering = true;
    try {
      const connection = await connected;
      await this.#resolveDoubt(connection);
      // A Set iterator visits the elements that are added during the loop, and skips those that are deleted.
      for (const first of this.#due) {
        if (first.isEarly === true) break;
        await this.#deferred.get(first.gid)?.wait();
        this.#endDeferral(first.gid);
        await this.#send(connection, this.#batchFrom(first));
      }
    } finally {
      this.#delivering = false;
    }
  }

  /**
   * Returns the first due transaction, and the following ones that can share its query. A query must not contain a
   * notification twice, because PostgreSQL would merge the two. That includes the notifications that name a sender, and
   * the one that ends the last sender's notifications.
   */
  #batchFrom(first: TransactionNotifications): TransactionNotifications[] {
    const batch = [first];
    if (first.messages.size >= BATCH_SIZE) return batch;
    const taken = new Set(withSender(first));
    for (const next of this.#due) {
      if (next === first) continue;
      if (next.isEarly === true) break;
      if (this.#deferred.has(next.gid) || taken.size + next.messages.size > BATCH_SIZE) break;
      if ((next.sender === undefined) !== (first.sender === undefined)) break;
      const messages = withSender(next);
      if (messages.some((message) => taken.has(message))) break;
      for (const message of messages) taken.add(message);
      batch.push(next);
    }
    return batch;
  }

  async #send(connection: Deliverer, batch: readonly TransactionNotifications[]): Promise<void> {
    const messages = batch.flatMap(withSender);
    if (batch[0].sender !== undefined) messages.push(`${SENDER_CHANNEL}\0`);
    try {
      if (batch.length > 1) await this.#sendTogether(connection, batch, notify(messages));
      else await connection.query(notify(messages));
    } catch (error) {
      if (connection.closed !== undefined) throw error;
      // An error in one transaction's notifications must not discard those of the others.
      if (batch.length > 1) {
        await connection.query('ROLLBACK');
        for (const pending of batch) await this.#send(connection, [pending]);
      } else this.#log.error({ err: error }, 'could not deliver the notifications of a transaction on this node');
    }
    this.#delivered(batch);
  }

  /**
   * Delivers the notifications of several transactions, so that another connection can learn the outcome. If they were
   * repeated, listeners would receive an earlier transaction's notifications after those of a later one.
   */
  async #sendTogether(connection: Deliverer, batch: readonly TransactionNotifications[], sql: string): Promise<void> {
    const [[xid]] = await connection.query(`BEGIN; SELECT pg_catalog.pg_current_xact_id(); ${sql}`);
    this.#inDoubt = { xid: String(xid), batch };
    await connection.query('COMMIT');
    this.#inDoubt = undefined;
  }

  /**
   * Drops the batch in doubt if PostgreSQL has committed it. After a crash of the server, its transaction ID can be
   * unassigned or reused. The result then does not matter, because the listeners have lost their sessions.
   */
  async #resolveDoubt(connection: Deliverer): Promise<void> {
    if (this.#inDoubt === undefined) return;
    const { xid, batch } = this.#inDoubt;
    const [[status]] = await connection.query(
      `SELECT CASE WHEN ${literal(xid)} OPERATOR(pg_catalog.<) pg_catalog.pg_current_xact_id()
         THEN pg_catalog.pg_xact_status(${literal(xid)}) END`,
    );
    this.#inDoubt = undefined;
    if (status === 'committed') this.#delivered(batch);
  }

  #delivered(batch: readonly TransactionNotifications[]): void {
    for (const pending of batch) {
      this.#due.delete(pending);
      if (this.#lastDue.get(pending.gid) === pending) this.#lastDue.delete(pending.gid);
      pending.delivery.fire();
    }
  }
}

/**
 * Whether a logical message is a valid notification. Any user can emit a message with the notification prefix. Sending
 * an invalid one to PostgreSQL would raise an error, which would discard the transaction's other notifications too.
 */
export function isNotification(message: Buffer): boolean {
  const parts = isUtf8(message) ? message.toString().split('\0') : [];
  if (parts.length !== 2) return false;
  const [channel, payload] = parts;
  if (channel === '' || channel === SENDER_CHANNEL) return false;
  return isShorter(channel, LONGEST_CHANNEL) && isShorter(payload, LONGEST_PAYLOAD);
}

/**
 * Whether the text has fewer than `limit` code points. `text.length` can be too high, because it counts a surrogate
 * pair as two. The proxy's escapes for bytes without a UTF-8 equivalent are such pairs.
 */
const isShorter = (text: string, limit: number): boolean => text.length < limit || Array.from(text).length < limit;

const senderIn = (message: Buffer): string | undefined =>
  message[0] === 0 ? /^\d{1,10}$/.exec(message.toString('latin1', 1))?.[0] : undefined;

const withSender = ({ messages, sender }: TransactionNotifications): string[] =>
  sender === undefined ? [...messages] : [`${SENDER_CHANNEL}\0${sender}`, ...messages];

/**
 * Returns the SQL that sends these notifications. Its statements go in one Query message, so they are one transaction.
 */
function notify(messages: readonly string[]): string {
  const statements: string[] = [];
  for (let from = 0; from < messages.length; from += BATCH_SIZE) {
    const values = messages.slice(from, from + BATCH_SIZE).map((message) => {
      const [channel, payload] = message.split('\0');
      return `(${literal(channel)}, ${literal(payload)})`;
    });
    statements.push(`SELECT pg_catalog.pg_notify_internal(n.c, n.p) FROM (VALUES ${values.join(', ')}) n (c, p)`);
  }
  return statements.join('; ');
}
