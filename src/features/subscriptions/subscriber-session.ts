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
import type { SequenceGrant, SequenceMover, Sequences, SequenceWait } from '../../ports/schema.ts';
import { readAllocations } from '../../catalog/sequence-message.ts';
import { readSequenceUses } from '../../catalog/sequence-uses.ts';
import { valuesLost } from '../../session/features/sequences/values.ts';
import { ServerConnection, type ConnectionOptions } from '../../postgres/connection.ts';
import { definitionSql, type Definition } from './definition.ts';

/** The services of the local node that subscriptions use. */
export interface SubscriberNode {
  readonly server: Omit<ConnectionOptions, 'database' | 'applicationName'>;
  /** Returns the current name of a database, given its key in the decision log. */
  readonly nameOf: (database: string) => string;
  readonly commits: Pick<Commits, 'refusal' | 'allocate' | 'begin'>;
  readonly sequences: Pick<Sequences, 'nodes' | 'isMixed' | 'allocationMessage' | 'extend'>;
  readonly sequenceMover: Pick<SequenceMover, 'beginTurn' | 'check'>;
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

/** The databases in which a subscription has used a sequence. Its further transactions take the turns first. */
const USES_SEQUENCES = new WeakMap<SubscriberNode, Set<string>>();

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
  readonly #connectedAt = performance.now();
  #begunAt = 0;
  #turn: SequenceWait | undefined;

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
      session.#turn?.end();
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
    if (USES_SEQUENCES.get(this.#node)?.has(this.#database) === true) {
      const need = { sequences: [], takesAny: true, readsAny: false, isExact: true, isBulk: true };
      await this.#awaitSequences(this.#node.sequenceMover.beginTurn(this.#database, need));
    }
    this.#begunAt = performance.now();
    await this.connection.query(`BEGIN; SET CONSTRAINTS ALL DEFERRED; ${emit(SUBSCRIBED_PREFIX, '')}`);
  }

  async #awaitSequences(wait: SequenceWait): Promise<void> {
    this.#turn?.end();
    this.#turn = wait;
    const { signal } = this.#end;
    const grant = await new Promise<SequenceGrant>((resolve) => {
      const stop = (): void => resolve({});
      signal.addEventListener('abort', stop);
      void Promise.resolve(wait.granted)
        .then(resolve)
        .then(() => signal.removeEventListener('abort', stop));
    });
    signal.throwIfAborted();
    if (grant.refused !== undefined) throw valuesLost(grant.refused);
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
    // A subscription can use sequences: a column that the publisher lacks gets its default.
    const [, [answer, positions]] = await this.connection.query(`
      SELECT multimaster.run_for_origin(${plainLiteral(statement)});
      SELECT multimaster.claim_values(${sequences.isMixed}, '{${sequences.nodes.join(',')}}', '{}'),
        multimaster.used_positions(NULL)`);
    const uses = readSequenceUses(positions ?? '');
    if (uses.length > 0) {
      USES_SEQUENCES.getOrInsert(this.#node, new Set()).add(this.#database);
      const commit = { uses, altered: [], hasRead: false, since: this.#begunAt, cachedSince: this.#connectedAt };
      await this.#awaitSequences(this.#node.sequenceMover.check(this.#database, commit));
    }
    this.#turn?.end();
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
