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
  /**
   * The contents of the logical messages: channel, a zero byte, and payload. This is a set because NOTIFY delivers
   * identical notifications of one transaction only once.
   */
  readonly messages: Set<string>;
  /** The process ID of the sending backend, if the transaction ran on this node. */
  sender?: string;
}

/**
 * Delivers the notifications of one database's transactions to this node's listeners. A notification is kept in memory,
 * even across a reconnect, until its transaction has committed locally and it has been sent to PostgreSQL. It need not
 * be durable, because listeners lose their sessions when the proxy stops.
 */
export class Notifications {
  readonly #log: Logger;
  readonly #waiting = new Map<Gid, TransactionNotifications>();
  /** The undelivered notifications of committed transactions, in commit order. */
  readonly #due = new Map<Gid, TransactionNotifications & { readonly delivery: Signal }>();
  readonly #deferred = new Map<Gid, Signal>();
  #delivering = false;

  constructor(log: Logger) {
    this.#log = log;
  }

  /** Adds a logical message of an uncommitted local transaction: a notification, or the sender's process ID. */
  add(gid: Gid, message: Buffer): void {
    const sender = senderIn(message);
    if (sender === undefined) this.addReplayed(gid, message);
    else this.#of(gid).sender ??= sender;
  }

  /**
   * Adds a notification of another node's transaction. The sender's process ID is not kept: a local listener may have
   * the same ID, and would mistake the notification for its own. Listeners see the ID of the delivering connection
   * instead, which no client has.
   */
  addReplayed(gid: Gid, message: Buffer): void {
    if (isNotification(message)) this.#of(gid).messages.add(message.toString());
  }

  #of(gid: Gid): TransactionNotifications {
    const pending = this.#waiting.get(gid) ?? { messages: new Set() };
    this.#waiting.set(gid, pending);
    return pending;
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
    return this.#deferred.has(gid) ? undefined : this.#due.get(gid)?.delivery.wait();
  }

  /** Queues a committed transaction's notifications for delivery. Calls must be in commit order. */
  committed(gid: Gid): void {
    const pending = this.#waiting.get(gid);
    if (pending === undefined) return this.#endDeferral(gid);
    this.#waiting.delete(gid);
    this.#due.set(gid, { ...pending, delivery: new Signal() });
  }

  get areDue(): boolean {
    return this.#due.size > 0;
  }

  /**
   * Sends the due notifications to PostgreSQL. Each transaction gets its own query, so that identical notifications of
   * different transactions are not merged. Delivery is at least once: if the connection is lost during a query, the
   * next connection repeats it.
   */
  async deliver(connected: Promise<ServerConnection>): Promise<void> {
    if (this.#delivering) return;
    this.#delivering = true;
    try {
      const connection = await connected;
      // A Map iterator also visits the entries that are added during the loop.
      for (const [gid, pending] of this.#due) {
        await this.#deferred.get(gid)?.wait();
        this.#endDeferral(gid);
        try {
          await connection.query(notify(withSender(pending)));
        } catch (error) {
          if (connection.closed !== undefined) throw error;
          this.#log.error({ err: error }, 'could not deliver the notifications of a transaction on this node');
        }
        this.#due.delete(gid);
        pending.delivery.fire();
      }
    } finally {
      this.#delivering = false;
    }
  }
}

/**
 * Whether a logical message is a valid notification. Any user can emit a message with the notification prefix. Sending
 * an invalid one to PostgreSQL would raise an error, which would discard the transaction's other notifications too.
 */
function isNotification(message: Buffer): boolean {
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
  sender === undefined ? [...messages] : [`${SENDER_CHANNEL}\0${sender}`, ...messages, `${SENDER_CHANNEL}\0`];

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
    statements.push(`SELECT pg_catalog.pg_notify_here(n.c, n.p) FROM (VALUES ${values.join(', ')}) n (c, p)`);
  }
  return statements.join('; ');
}
