import { randomUUID } from 'node:crypto';
import type { WorkSession } from '../jobs/work-session.ts';
import { asPgError } from '../../postgres/errors.ts';
import { PgError } from '../../runtime/errors.ts';
import { plainLiteral, quote } from '../../runtime/sql-text.ts';
import type { SubscriptionStatement } from '../../sql/jobs/jobs.ts';
import { definitionSql, requireSuperuser, type Definition } from './definition.ts';
import { Publisher } from './publisher.ts';
import { SubscriberSession, type SubscriberNode } from './subscriber-session.ts';

export interface CommandOptions {
  readonly node: SubscriberNode;
  readonly database: string;
  readonly statement: SubscriptionStatement;
  /** The client's role. `session` can run statements under it. */
  readonly role: string;
  readonly session: WorkSession;
  readonly notice: (notice: PgError) => void;
  /** Aborted when the client cancels the statement, and when the statement has ended. */
  readonly signal: AbortSignal;
}

/**
 * Executes one CREATE, ALTER or DROP SUBSCRIPTION. PostgreSQL first validates the statement under the client's role, in
 * a transaction that is rolled back. The proxy then does the work on the publisher, such as creating the slot, and
 * finally commits the change on all nodes.
 */
export class SubscriptionCommand {
  readonly #options: CommandOptions;
  readonly #alter: string;
  readonly #key = randomUUID();

  constructor(options: CommandOptions) {
    this.#options = options;
    this.#alter = `ALTER SUBSCRIPTION ${quote(options.statement.name)}`;
  }

  run(): Promise<void> {
    const { statement } = this.#options;
    switch (statement.verb) {
      case 'create':
        return this.#create(statement);
      case 'enable':
        return this.#enable(statement);
      case 'refresh':
        return this.#refresh(statement);
      case 'drop':
        return this.#drop(statement);
    }
  }

  async #create({ sql, createsSlot, hasFailover = false, enables }: SubscriptionStatement): Promise<void> {
    const definition = (await this.#dryRun(sql))!;
    const publisher = await this.#connect(definition);
    const statements = [
      sql,
      `${this.#alter} OWNER TO ${quote(this.#options.role)}`,
      await this.#subscribeTablesSql(publisher),
    ];
    if (enables === true) statements.push(`${this.#alter} ENABLE`);
    const slot = createsSlot === true ? definition.slot : null;
    if (slot === null) return this.#commit(statements);
    await publisher.createSlot(slot, hasFailover);
    await this.#commit(statements).catch(async (error: unknown) => {
      // Drop the slot, because an unread slot fills the publisher's disk. Keep it if the commit's outcome is unknown
      // (08007), because the subscription may exist.
      if (asPgError(error).sqlstate !== '08007') await publisher.dropSlot(slot);
      throw error;
    });
    this.#sendNotice('NOTICE', `created replication slot "${slot}" on publisher`);
  }

  async #enable({ sql }: SubscriptionStatement): Promise<void> {
    requireSuperuser((await this.#dryRun(sql))!);
    await this.#commit([this.#takeOverSql('NULL'), sql]);
  }

  async #refresh({ sql }: SubscriptionStatement): Promise<void> {
    if ((await this.#definition())?.enabled === false)
      throw new PgError('55000', 'ALTER SUBSCRIPTION ... REFRESH is not allowed for disabled subscriptions');
    const publisher = await this.#connect((await this.#dryRun(sql))!);
    await this.#commit([await this.#subscribeTablesSql(publisher), sql]);
  }

  async #drop({ name, sql }: SubscriptionStatement): Promise<void> {
    const definition = await this.#definition();
    const slot = definition?.slot ?? null;
    const detach = slot === null ? [] : [`${this.#alter} DISABLE`, `${this.#alter} SET (slot_name = NONE)`];
    await this.#dryRun([...detach, sql].join('; '));
    if (definition === null) {
      this.#sendNotice('NOTICE', `subscription "${name}" does not exist, skipping`);
      return;
    }
    if (slot !== null) await this.#dropSlot(definition, slot);
    await this.#commit([...detach, sql]);
  }

  async #dropSlot(definition: Definition, slot: string): Promise<void> {
    try {
      await (await this.#connect(definition)).dropSlot(slot);
    } catch (error) {
      const { sqlstate, message } = asPgError(error);
      throw new PgError(sqlstate, `could not drop replication slot "${slot}" on publisher: ${message}`, {
        hint: 'Use ALTER SUBSCRIPTION ... DISABLE, and then ALTER SUBSCRIPTION ... SET (slot_name = NONE).',
      });
    }
    this.#sendNotice('NOTICE', `dropped replication slot "${slot}" on publisher`);
  }

  /** Runs `sql` under the client's role and rolls it back. Returns the subscription as `sql` would have left it. */
  async #dryRun(sql: string): Promise<Definition | null> {
    const { session } = this.#options;
    await session.run(`BEGIN; ${this.#takeOverSql('NULL')}`);
    await session.runAsClient(sql);
    const definition = await this.#definition();
    await session.run('ROLLBACK');
    return definition;
  }

  async #definition(): Promise<Definition | null> {
    const { session, statement } = this.#options;
    return (await session.run<{ definition: Definition | null }>(definitionSql(statement.name)))[0].definition;
  }

  #connect(definition: Definition): Promise<Publisher> {
    return Publisher.connect(definition, this.#options.node.server.keepalive, this.#options.signal);
  }

  /** Returns the statement that subscribes to the published tables. Rejects if a table does not exist locally. */
  async #subscribeTablesSql(publisher: Publisher): Promise<string> {
    const { session, statement } = this.#options;
    for (const name of await publisher.missingPublications())
      this.#sendNotice('WARNING', `publication "${name}" does not exist on the publisher`);
    const ofSequences = (await publisher.publicationsOfSequences()).at(0);
    if (ofSequences !== undefined)
      throw new PgError('0A000', 'logical replication of sequences is not supported in a coordinated database', {
        detail: `Publication "${ofSequences}" is defined FOR ALL SEQUENCES.`,
        hint: 'Subscribe to a publication of tables only, and copy the values of the sequences with setval().',
      });
    const names = (await publisher.tables()).map(({ name }) => name);
    await session.run('SELECT pg_catalog.unnest($1::pg_catalog.text[])::pg_catalog.regclass', [names]);
    const parts = names.map((name, i) => [name, statement.copiesData === true ? `${this.#key}/${i}` : null]);
    return this.#takeOverSql(plainLiteral(JSON.stringify(Object.fromEntries(parts))));
  }

  #takeOverSql(tables: string): string {
    const name = plainLiteral(this.#options.statement.name);
    return `SELECT multimaster.take_subscription(${name}, '${this.#key}', ${tables})`;
  }

  #commit(statements: readonly string[]): Promise<void> {
    return commitEverywhere(this.#options.node, this.#options.database, statements.join('; '));
  }

  #sendNotice(severity: 'NOTICE' | 'WARNING', message: string): void {
    this.#options.notice(new PgError(severity === 'NOTICE' ? '00000' : '01000', message, { severity }));
  }
}

/** Commits one transaction in which every node executes `sql` itself. */
export function commitEverywhere(node: SubscriberNode, database: string, sql: string): Promise<void> {
  return SubscriberSession.run(node, database, new AbortController(), async (session) => {
    await session.begin();
    await session.commit(sql);
  });
}
