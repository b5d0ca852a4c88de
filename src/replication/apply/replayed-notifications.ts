import { NOTIFY_PREFIX } from '../../postgres/message-prefixes.ts';
import { isNotification } from '../notifications.ts';
import type { Statement } from './rows/statements.ts';

/** The message between the notifications of two transactions, in the WAL of a node that has replayed their group. */
const SEPARATOR = '\0';

/** The maximum number of logical messages that one statement writes. */
const BATCH_SIZE = 1000;

const EMIT = `SELECT pg_catalog.count(
    pg_catalog.pg_logical_emit_message(true, '${NOTIFY_PREFIX}', pg_catalog.decode(m, 'hex')))
  FROM pg_catalog.string_to_table($1::pg_catalog.text, ' ') m`;

/**
 * Collects the notifications of one replay. It keeps the transactions of a group apart, because identical notifications
 * are merged only within a transaction.
 */
export class ReplayedNotifications {
  readonly #ended: { readonly gid: string; readonly messages: Set<string> }[] = [];
  #messages: Set<string> | undefined;
  #gid = '';

  /** Adds the content of a logical message with the prefix of notifications. */
  add(content: Buffer): void {
    const message = content.toString();
    if (message === SEPARATOR) this.endTransaction();
    else if (isNotification(content)) (this.#messages ??= new Set()).add(message);
  }

  /** Records the current transaction's gid. The notifications of its deferred triggers can still follow. */
  setGid(content: Buffer): void {
    this.#gid = content.toString('latin1');
  }

  endTransaction(): void {
    if (this.#messages !== undefined) this.#ended.push({ gid: this.#gid, messages: this.#messages });
    this.#messages = undefined;
  }

  /**
   * Returns the notifications of each transaction that has any, in the order of the gid list `names`. The records can
   * have another order, because the origin's history delivers a group's last transaction first. The history of any
   * other node names no single transactions, and is already in order.
   */
  finish(names: string): Set<string>[] {
    this.endTransaction();
    if (this.#ended.length > 1) {
      const positions = new Map(names.split(' ').map((gid, at) => [gid, at]));
      this.#ended.sort((a, b) => (positions.get(a.gid) ?? 0) - (positions.get(b.gid) ?? 0));
    }
    return this.#ended.map(({ messages }) => messages);
  }
}

/** Yields the statements that copy notifications to this node's WAL, for nodes that catch up from this node. */
export function* copyToWal(transactions: readonly ReadonlySet<string>[]): Iterable<Statement> {
  const all = transactions.flatMap((messages) => [SEPARATOR, ...messages]);
  for (let from = 1; from < all.length; from += BATCH_SIZE) {
    const batch = all.slice(from, from + BATCH_SIZE).map((message) => Buffer.from(message).toString('hex'));
    yield { key: 'notifications', sql: EMIT, parameters: [Buffer.from(batch.join(' '))] };
  }
}
