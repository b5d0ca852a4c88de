import type { ServerObjects } from '../jobs/server-objects.ts';
import { GID_PREFIX, SEQUENCES_PREFIX, SUBSCRIBED_PREFIX, UNCHECKED_PREFIX } from '../../postgres/message-prefixes.ts';
import { prepareAndCommit } from '../../postgres/own-commit.ts';
import { APPLY_SETTINGS } from '../../replication/apply/apply-session.ts';
import { APPLICATION_NAME } from '../../replication/commit/origins.ts';
import type { PgError } from '../../runtime/errors.ts';
import type { Logger } from '../../runtime/log.ts';
import { plainLiteral } from '../../runtime/sql-text.ts';
import type { Commits } from '../../ports/commits.ts';
import type { ConflictVictim, VictimRegistry } from '../../ports/conflicts.ts';
import type { Sequences } from '../../ports/schema.ts';
import { readAllocations } from '../../catalog/sequence-message.ts';
import { valuesLost } from '../../session/features/sequences/sequences.ts';
import { ServerConnection, type ConnectionOptions } from '../../postgres/connection.ts';
import { definitionSql, type Definition } from './definition.ts';

/** The services of the local node that subscriptions use. */
export interface SubscriberNode {
  readonly server: Omit<ConnectionOptions, 'database' | 'applicationName'>;
  /** Returns the current name of a database, given its key in the decision log. */
  readonly nameOf: (database: string) => string;
  readonly commits: Pick<Commits, 'refusal' | 'allocate' | 'begin'>;
  readonly sequences: Pick<Sequences, 'nodes' | 'allocationMessage' | 'extend'>;
  readonly objects: Pick<ServerObjects, 'ownWrite'>;
  readonly registry: VictimRegistry;
  readonly log: Logger;
}

/** With client_connection_check_interval, a backend notices a closed connection even while it waits for a lock. */
const SETTINGS = { ...APPLY_SETTINGS, client_connection_check_interval: '100ms' };

/**
 * Sends checksums of the generated columns that the transaction has written, if it has collected any. The other nodes
 * compare them with the values that they compute themselves (catalog/sql/replay/generated-columns.sql).
 */
const SEND_CHECKSUMS = `SELECT multimaster.tell_checksums() WHERE current_setting('multimaster.checksums', true) <> ''`;

const emit = (prefix: string, content: string): string =>
  `SELECT pg_logical_emit_message(true, '${prefix}', multimaster.to_utf8(${plainLiteral(content)}))`;

/**
 * The local session in which a subscription writes. Like PostgreSQL's apply worker, it skips triggers and foreign key
 * checks. Like a client's session, it commits on all nodes, and is aborted if it blocks the replay of another node's
 * transaction.
 */
export class SubscriberSession implements ConflictVictim {
  readonly precedence = undefined;
  readonly connection: ServerConnection;
  readonly #node: SubscriberNode;
  readonly #database: string;
  readonly #end: AbortController;
  #isCommitting = false;

  private constructor(connection: ServerConnection, node: SubscriberNode, database: string, end: AbortController) {
    this.connection = connection;
    this.#node = node;
    this.#database = database;
    this.#end = end;
  }

  /**
   * Runs `work` in a new session. The caller can abort `end` to interrupt the work, except during a commit. This method
   * itself aborts `end` when the work is over.
   */
  static async run<T>(
    node: SubscriberNode,
    database: string,
    end: AbortController,
    work: (session: SubscriberSession) => Promise<T>,
  ): Promise<T> {
    const connection = await ServerConnection.connect({
      ...node.server,
      database: node.nameOf(database),
      settings: SETTINGS,
      applicationName: `${APPLICATION_NAME} subscription`,
    });
    const session = new SubscriberSession(connection, node, database, end);
    node.registry.add(connection.pid, session);
    end.signal.addEventListener('abort', () => {
      if (!session.#isCommitting) connection.destroy();
    });
    try {
      end.signal.throwIfAborted();
      return await work(session);
    } catch (error) {
      throw end.signal.aborted && !session.#isCommitting ? end.signal.reason : error;
    } finally {
      node.registry.remove(connection.pid);
      connection.destroy();
      end.abort();
    }
  }

  abort(error: PgError): boolean {
    if (this.#isCommitting || this.#end.signal.aborted) return false;
    this.#end.abort(error);
    return true;
  }

  async definition(name: string): Promise<Definition | null> {
    const [[json]] = await this.connection.query(definitionSql(name));
    return JSON.parse(json ?? 'null') as Definition | null;
  }

  /**
   * Begins a transaction with deferred constraints. The changes of one statement on the publisher are applied here row
   * by row, so a unique key may have duplicates until the last row is applied.
   */
  async begin(): Promise<void> {
    this.#end.signal.throwIfAborted();
    await this.connection.query(`BEGIN; SET CONSTRAINTS ALL DEFERRED; ${emit(SUBSCRIBED_PREFIX, '')}`);
  }

  /** Commits the open transaction on all nodes. Every node executes `statement` itself as the last step. */
  commit(statement: string): Promise<void> {
    return this.#node.objects.ownWrite(this.#database, () => this.#commit(statement));
  }

  async #commit(statement: string): Promise<void> {
    const { commits, sequences } = this.#node;
    const refusal = commits.refusal(this.#database);
    if (refusal !== undefined) throw refusal;
    const gid = commits.allocate(this.#database);
    // claim_values() records the sequence values that the transaction has used as allocated to this node. A
    // subscription can use such values: a column that the publisher lacks gets its default, which may come from a
    // sequence.
    const [, [answer]] = await this.connection.query(`SELECT multimaster.run_for_origin(${plainLiteral(statement)});
      SELECT multimaster.claim_values('{${sequences.nodes.join(',')}}', '{}')`);
    const { toSend, lost, due = [] } = readAllocations(answer) ?? {};
    for (const relation of due) void sequences.extend(this.#database, relation);
    if (lost !== undefined) throw valuesLost(lost);
    if (toSend !== undefined)
      await this.connection.query(emit(SEQUENCES_PREFIX, sequences.allocationMessage(gid, toSend)));
    await this.connection.query(
      `SET CONSTRAINTS ALL IMMEDIATE; ${SEND_CHECKSUMS}; ${emit(UNCHECKED_PREFIX, '')}; ${emit(GID_PREFIX, gid)}`,
    );
    this.#isCommitting = true;
    const error = await prepareAndCommit(this.connection, commits, gid, this.#database);
    if (error !== undefined) throw error;
    this.#isCommitting = false;
  }
}
