import { isUtf8 } from 'node:buffer';
import { SENDER_CHANNEL } from '../catalog/sql/constants.ts';
import type { Gid } from '../runtime/ids.ts';
import type { Logger } from '../runtime/log.ts';
import { literal } from '../runtime/sql-text.ts';
import type { ServerConnection } from '../postgres/connection.ts';

/** Bytes that are too many for PostgreSQL, in the encoding of the database: so characters that are too many in any. */
const LONGEST_CHANNEL = 64;
const LONGEST_PAYLOAD = 8000;

/** In one VALUES list. */
const AT_ONCE = 1000;

/** Milliseconds for which a session waits for its notifications, or these for their session. */
const PATIENCE = 1000;

/** Something that happens once, and is not waited for beyond PATIENCE. */
class Moment {
  readonly #waiters: (() => void)[] = [];

  awaited(): Promise<void> {
    return new Promise((resolve) => {
      const timer = setTimeout(resolve, PATIENCE);
      this.#waiters.push(() => {
        clearTimeout(timer);
        resolve();
      });
    });
  }

  come(): void {
    for (const waiter of this.#waiters.splice(0)) waiter();
  }
}

/** What one transaction notifies. */
interface Said {
  /** As the messages in the WAL have them. A transaction says the same only once ("NOTIFY"). */
  readonly messages: Set<string>;
  /** The process ID of its session, where that is one of this server. */
  sender?: string;
}

/**
 * What the transactions of one database notify, for the listeners of this node: kept until each transaction is
 * committed here, and then until PostgreSQL has it. Only in memory, since whoever listens through this proxy has to
 * connect anew when that is gone. It outlives the connections to PostgreSQL.
 */
export class Notifications {
  readonly #log: Logger;
  readonly #waiting = new Map<Gid, Said>();
  /** In the order of the commits. */
  readonly #due = new Map<Gid, Said & { readonly delivery: Moment }>();
  readonly #heldBack = new Map<Gid, Moment>();
  #delivering = false;

  constructor(log: Logger) {
    this.#log = log;
  }

  /** A transaction of this node that is not committed yet says this as well. */
  add(gid: Gid, message: Buffer): void {
    const sender = senderIn(message);
    if (sender === undefined) this.addReplayed(gid, message);
    else this.#of(gid).sender ??= sender;
  }

  /**
   * The same of another node. Its sender's process ID may be that of a listener here, which would take the notification
   * for its own. So it comes with that of the connection that delivers it, which no client has.
   */
  addReplayed(gid: Gid, message: Buffer): void {
    if (isNotification(message)) this.#of(gid).messages.add(message.toString());
  }

  #of(gid: Gid): Said {
    const said = this.#waiting.get(gid) ?? { messages: new Set() };
    this.#waiting.set(gid, said);
    return said;
  }

  /** It will not be committed, or says something else. */
  forget(gid: Gid): void {
    this.#waiting.delete(gid);
    this.#letGo(gid);
  }

  /** Its session begins or ceases to listen at this commit, and `release` says when it has. */
  holdBack(gid: Gid): void {
    this.#heldBack.set(gid, new Moment());
  }

  /** Resolves as `delivery` does. */
  async release(gid: Gid): Promise<void> {
    this.#letGo(gid);
    await this.delivery(gid);
  }

  #letGo(gid: Gid): void {
    this.#heldBack.get(gid)?.come();
    this.#heldBack.delete(gid);
  }

  /** Until PostgreSQL has what this committed transaction says. Undefined where nothing is to be waited for. */
  delivery(gid: Gid): Promise<void> | undefined {
    return this.#heldBack.has(gid) ? undefined : this.#due.get(gid)?.delivery.awaited();
  }

  /** To be called in the order of the commits. */
  committed(gid: Gid): void {
    const said = this.#waiting.get(gid);
    if (said === undefined) return this.#letGo(gid);
    this.#waiting.delete(gid);
    this.#due.set(gid, { ...said, delivery: new Moment() });
  }

  get areDue(): boolean {
    return this.#due.size > 0;
  }

  /**
   * Tells PostgreSQL, one transaction after the other: two that say the same are heard twice. What a connection was
   * lost with is said again by the next one, so rather twice than never.
   */
  async deliver(connected: Promise<ServerConnection>): Promise<void> {
    if (this.#delivering) return;
    this.#delivering = true;
    try {
      const connection = await connected;
      // Meets those as well that are added meanwhile.
      for (const [gid, said] of this.#due) {
        await this.#heldBack.get(gid)?.awaited();
        this.#letGo(gid);
        try {
          await connection.query(notify(withSender(said)));
        } catch (error) {
          if (connection.closed !== undefined) throw error;
          this.#log.error({ err: error }, 'could not deliver the notifications of a transaction on this node');
        }
        this.#due.delete(gid);
        said.delivery.come();
      }
    } finally {
      this.#delivering = false;
    }
  }
}

/**
 * Anybody can write such a message. One that pg_notify() would not have written says nothing: PostgreSQL would refuse
 * it, and with it all others of the transaction.
 */
function isNotification(message: Buffer): boolean {
  const parts = isUtf8(message) ? message.toString().split('\0') : [];
  if (parts.length !== 2) return false;
  const [channel, payload] = parts;
  if (channel === '' || channel === SENDER_CHANNEL) return false;
  return isShorter(channel, LONGEST_CHANNEL) && isShorter(payload, LONGEST_PAYLOAD);
}

/** Counts code points, because the escape of one byte has a length of 2. */
const isShorter = (text: string, limit: number): boolean => text.length < limit || Array.from(text).length < limit;

const senderIn = (message: Buffer): string | undefined =>
  message[0] === 0 ? /^\d{1,10}$/.exec(message.toString('latin1', 1))?.[0] : undefined;

const withSender = ({ messages, sender }: Said): string[] =>
  sender === undefined ? [...messages] : [`${SENDER_CHANNEL}\0${sender}`, ...messages, `${SENDER_CHANNEL}\0`];

/** Several statements in one Query are one transaction. */
function notify(messages: readonly string[]): string {
  const statements: string[] = [];
  for (let from = 0; from < messages.length; from += AT_ONCE) {
    const values = messages.slice(from, from + AT_ONCE).map((message) => {
      const [channel, payload] = message.split('\0');
      return `(${literal(channel)}, ${literal(payload)})`;
    });
    statements.push(`SELECT pg_catalog.pg_notify_here(n.c, n.p) FROM (VALUES ${values.join(', ')}) n (c, p)`);
  }
  return statements.join('; ');
}
