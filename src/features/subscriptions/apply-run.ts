import { createHash } from 'node:crypto';
import { isDeepStrictEqual } from 'node:util';
import { SLOT } from '../../catalog/sql/constants.ts';
import { tableName } from '../../replication/apply/rows/statements.ts';
import { copyOut } from '../reclone/logical-copy/copy-stream.ts';
import { Message, readLsn, readRelation, readRelationId, readTruncate } from '../../replication/pgoutput/messages.ts';
import type { Relation } from '../../replication/pgoutput/messages.ts';
import { PgError } from '../../runtime/errors.ts';
import { formatLsn, parseLsn, ZERO_LSN, type Lsn } from '../../runtime/ids.ts';
import type { Logger } from '../../runtime/log.ts';
import { plainLiteral } from '../../runtime/sql-text.ts';
import type { Definition } from './definition.ts';
import { PublishedChanges } from './published-changes.ts';
import type { PublishedTable, Publisher } from './publisher.ts';
import { SubscribedRows } from './subscribed-rows.ts';
import type { SubscriberSession } from './subscriber-session.ts';

export interface ApplyRunOptions {
  readonly definition: Definition;
  readonly session: SubscriberSession;
  readonly publisher: Publisher;
  /** Transactions up to this LSN are committed individually, to find out which transaction of a batch has failed. */
  readonly unbatchedUntil: Lsn;
  readonly signal: AbortSignal;
  readonly log: Logger;
}

/**
 * The value of multimaster.subscription_progress.part in the row that tracks the stream of changes. The initial copy of
 * each table has a row of its own.
 */
const ALL_TABLES = '';

const slotOf = (name: string): string => createHash('sha256').update(name).digest('hex').slice(0, 8);

/**
 * Runs a subscription over one connection: copies newly subscribed tables, and then applies changes until an error
 * occurs. The progress is committed with the rows, so each change is applied exactly once, whichever node resumes.
 */
export class ApplyRun {
  /**
   * The open local transaction can contain several of the publisher's transactions. This is the commit LSN of the
   * latest, or undefined if no local transaction is open.
   */
  uncommittedLsn: Lsn | undefined;
  readonly #options: ApplyRunOptions;
  readonly #rows: SubscribedRows;
  readonly #relations = new Map<number, { readonly relation: Relation; readonly since: Lsn | undefined }>();
  readonly #progress = new Map<string, Lsn>();
  /** The commit LSN of the publisher transaction that is being received; undefined between transactions. */
  #commitLsn: Lsn | undefined;
  #isSkipped = false;

  constructor(options: ApplyRunOptions) {
    this.#options = options;
    this.#rows = new SubscribedRows(options.session.connection);
  }

  async run(): Promise<never> {
    const { definition, session, publisher, signal } = this.#options;
    await session.connection.query(`SET ${SLOT} = 'subscription${slotOf(definition.name)}'`);
    const progress = await session.connection.query(
      `SELECT part, position FROM multimaster.subscription_progress WHERE key = ${plainLiteral(definition.key ?? '')}`,
    );
    for (const [part, position] of progress as string[][]) this.#progress.set(part, parseLsn(position));
    await this.#copyTables();
    const changes = new PublishedChanges(publisher.connection, signal);
    await changes.start(definition);
    for (;;) await this.#apply(changes);
  }

  async #copyTables(): Promise<void> {
    const { definition, publisher } = this.#options;
    const published = new Map((await publisher.tables()).map((table) => [table.name, table]));
    for (const [name, part] of Object.entries(definition.tables)) {
      if (typeof part !== 'string' || this.#progress.has(part)) continue;
      const table = published.get(name);
      if (table === undefined) throw new PgError('42704', `table ${name} is not published: use REFRESH PUBLICATION`);
      await publisher.inSnapshot((position) => this.#copy(table, part, position));
    }
  }

  async #copy({ name, relation, query }: PublishedTable, part: string, position: Lsn): Promise<void> {
    const { session, publisher, log } = this.#options;
    await session.begin();
    const rows = await this.#rows.copy(relation, copyOut(publisher.connection, `COPY (${query}) TO STDOUT`));
    await this.#commit(part, position);
    log.info({ table: name, rows }, 'a subscription has copied a table');
  }

  /**
   * Applies all messages received so far. The publisher's transactions among them are combined into one local
   * transaction, which saves commits when the subscription has fallen behind.
   */
  async #apply(changes: PublishedChanges): Promise<void> {
    const received = await changes.take();
    const last = received.findLast((one) => Buffer.isBuffer(one) && one[0] === Message.commit);
    for (const one of received) {
      const position = Buffer.isBuffer(one) ? await this.#onMessage(one) : one;
      if (position === undefined || this.#commitLsn !== undefined) continue;
      if (this.uncommittedLsn !== undefined && (one === last || this.uncommittedLsn <= this.#options.unbatchedUntil))
        await this.#commit(ALL_TABLES, position);
      if (this.uncommittedLsn === undefined && position > changes.confirmed) changes.confirmed = position;
    }
  }

  /** Handles one pgoutput message. Returns the transaction's end LSN if the message is a Commit. */
  async #onMessage(message: Buffer): Promise<Lsn | undefined> {
    switch (message[0]) {
      case Message.begin:
        this.#commitLsn = readLsn(message, 1);
        this.#isSkipped =
          this.#commitLsn < this.#positionOf(ALL_TABLES) || this.#commitLsn === parseLsn(this.#options.definition.skip);
        break;
      case Message.commit:
        this.#commitLsn = undefined;
        return readLsn(message, 10);
      case Message.relation:
        await this.#onRelation(readRelation(message));
        break;
      case Message.insert:
      case Message.update:
      case Message.delete:
        for (const relation of await this.#open([readRelationId(message, 0)]))
          await this.#rows.change(relation, message);
        break;
      case Message.truncate: {
        const { relations, restartIdentity } = readTruncate(message);
        const wanted = await this.#open(relations);
        if (wanted.length > 0) await this.#rows.truncate(wanted, restartIdentity);
        break;
      }
      default:
    }
    return undefined;
  }

  async #onRelation(relation: Relation): Promise<void> {
    const part = this.#options.definition.tables[tableName(relation)];
    if (part === undefined) await this.#checkSkipped(relation);
    const since = part === undefined ? undefined : this.#positionOf(part ?? ALL_TABLES);
    this.#relations.set(relation.id, { relation, since });
  }

  /**
   * Checks a published table that is not subscribed to. As in PostgreSQL, its changes are skipped, but the subscription
   * fails if the table does not exist locally.
   */
  async #checkSkipped(relation: Relation): Promise<void> {
    await this.#rows.settle();
    const exists = `SELECT WHERE pg_catalog.to_regclass(${plainLiteral(tableName(relation))}) IS NOT NULL`;
    if ((await this.#options.session.connection.query(exists)).length === 0) {
      const name = `${relation.schema}.${relation.name}`;
      throw new PgError('55000', `logical replication target relation "${name}" does not exist`);
    }
    await this.#checkDefinition();
  }

  async #checkDefinition(): Promise<void> {
    const { definition, session } = this.#options;
    if (!isDeepStrictEqual(await session.definition(definition.name), definition))
      throw new PgError('40001', 'the subscription has been changed');
  }

  /**
   * Returns the relations among `ids` to which the current change must be applied. A relation is skipped if it is not
   * subscribed to, or if its initial copy already contains the change. If any relation remains, this also ensures that
   * a local transaction is open.
   */
  async #open(ids: readonly number[]): Promise<Relation[]> {
    const at = this.#commitLsn;
    if (at === undefined || this.#isSkipped) return [];
    const wanted = ids.flatMap((id) => {
      const known = this.#relations.get(id);
      if (known === undefined) throw new PgError('08P01', `the publisher did not describe relation ${id}`);
      return known.since !== undefined && at >= known.since ? [known.relation] : [];
    });
    if (wanted.length === 0) return wanted;
    if (this.uncommittedLsn === undefined) await this.#options.session.begin();
    this.uncommittedLsn = at;
    return wanted;
  }

  #positionOf(part: string): Lsn {
    return this.#progress.get(part) ?? ZERO_LSN;
  }

  async #commit(part: string, position: Lsn): Promise<void> {
    const { definition, session, log } = this.#options;
    await this.#rows.settle();
    await this.#checkDefinition();
    const values = [definition.key ?? '', part, formatLsn(this.#positionOf(part)), formatLsn(position)];
    await session.commit(`SELECT multimaster.advance_subscription(${values.map(plainLiteral).join(', ')})`);
    this.#progress.set(part, position);
    this.uncommittedLsn = undefined;
    if (this.#rows.missing > 0)
      log.warn({ rows: this.#rows.missing }, 'a subscription could not find rows that the publisher has changed');
    this.#rows.missing = 0;
  }
}
