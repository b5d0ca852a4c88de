import { NO_ALLOCATIONS, readAllocations, type SequenceAllocations } from '../../catalog/sequence-message.ts';
import { withFullSeniority } from '../../commit/seniority.ts';
import type { ServerObjects } from '../jobs/server-objects.ts';
import type { Commits } from '../../ports/commits.ts';
import type { ControlClient } from '../../postgres/control-client.ts';
import { errorCode } from '../../postgres/errors.ts';
import { GID_PREFIX, SEQUENCES_PREFIX } from '../../postgres/message-prefixes.ts';
import { prepareAndCommit } from '../../postgres/own-commit.ts';
import type { Gid } from '../../runtime/ids.ts';
import type { Logger } from '../../runtime/log.ts';
import { Lifecycle } from '../../runtime/lifecycle.ts';
import { withAllocationScope } from './blocks/allocation-scope.ts';

/** Milliseconds for which `keepOpen` keeps a connection open. */
const KEEP_OPEN_TIME = 60_000;
/** Maximum attempts to allocate sequence values. Two nodes conflict if they allocate from one sequence at once. */
const ATTEMPTS = 5;

/** SQLSTATEs of expected errors: conflicts, lock timeouts, a dropped sequence, and loss of the server or cluster. */
const EXPECTED_ERRORS = /^(?:40|55P03|42P01|57|08|25006)/;

/**
 * The settings of the writer's connections. The functions that move a sequence switch to replica mode, and every change
 * of that mode would discard all of the session's plans. The plans must use keys, because they are kept while the
 * number of sequences grows.
 */
export const WRITER_SETTINGS = `SET session_replication_role = replica; SET plan_cache_mode = force_generic_plan;
  SET enable_seqscan = off; SET enable_hashjoin = off; SET enable_mergejoin = off`;

const EMIT = `SELECT pg_catalog.pg_logical_emit_message(true, '${SEQUENCES_PREFIX}', $1::pg_catalog.bytea),
  pg_catalog.pg_logical_emit_message(true, '${GID_PREFIX}', $2::pg_catalog.text)`;

export interface AllocationWriterOptions {
  readonly commits: Pick<Commits, 'refusal' | 'allocate' | 'begin' | 'lease'>;
  readonly objects: Pick<ServerObjects, 'ownWrite'>;
  readonly carry: (gid: Gid, claims: string) => string;
  readonly connect: (database: string) => Promise<ControlClient>;
  /** Further SET statements for each connection. */
  readonly settings?: string;
  readonly log: Logger;
}

/** A call of an SQL function that allocates sequence values. Its result is like that of multimaster.claim_values(). */
export interface AllocationCall {
  readonly sql: string;
  readonly values: unknown[];
  /** Set if the call chooses no block of free values, so that it need not wait for the allocations of other nodes. */
  readonly needsNoScope?: boolean;
  /**
   * A renewal wins a conflict with a handover. It may have moved the sequence with setval(), which a rollback does not
   * undo, so its loss would fail the open transactions that have used the sequence.
   */
  readonly isRenewal?: boolean;
  /** Returns the name of a sequence whose values must not be allocated, which then count as lost. */
  readonly refuse?: (allocations: SequenceAllocations) => Promise<string | undefined>;
}

/** Runs the proxy's own transactions on sequences. Each database has one connection, and runs one task at a time. */
export class AllocationWriter {
  readonly #options: AllocationWriterOptions;
  readonly #clients = new Map<string, Promise<ControlClient>>();
  readonly #last = new Map<string, Promise<unknown>>();
  readonly #kept = new Map<string, NodeJS.Timeout>();
  readonly #lifecycle = new Lifecycle();

  constructor(options: AllocationWriterOptions) {
    this.#options = options;
  }

  async stop(): Promise<void> {
    this.#lifecycle.stop();
    for (const database of [...this.#last.keys()]) await this.leave(database);
  }

  /** Waits for all tasks of a database, and disconnects from it. */
  async leave(database: string): Promise<void> {
    for (let last; last !== this.#last.get(database); await last) last = this.#last.get(database);
    clearTimeout(this.#kept.get(database));
    this.#kept.delete(database);
    const client = this.#clients.get(database);
    for (const known of [this.#clients, this.#last]) known.delete(database);
    await (await client?.catch(() => undefined))?.end();
  }

  /** Keeps the database's connection open for a while, because more tasks are likely to follow. */
  keepOpen(database: string): void {
    const timer = this.#kept.get(database)?.refresh();
    this.#kept.set(database, timer ?? setTimeout(() => void this.leave(database), KEEP_OPEN_TIME).unref());
  }

  /** Disconnects from a database, unless `keepOpen` was called recently. */
  release(database: string): void {
    if (!this.#kept.has(database)) void this.leave(database);
  }

  /** Runs a task after the database's earlier tasks. Returns undefined if it fails or this node accepts no writes. */
  run<Result>(database: string, task: (client: ControlClient) => Promise<Result>): Promise<Result | undefined> {
    const { commits, objects, log } = this.#options;
    const done = (this.#last.get(database) ?? Promise.resolve()).then(async () => {
      if (this.#lifecycle.isStopped() || commits.refusal(database) !== undefined) return undefined;
      try {
        return await objects.ownWrite(database, async () => await task(await this.#client(database)));
      } catch (error) {
        const level = EXPECTED_ERRORS.test(errorCode(error)) ? 'debug' : 'warn';
        log[level]({ err: error, database }, 'could not allocate values of a sequence');
        return undefined;
      }
    });
    this.#last.set(database, done);
    return done;
  }

  /**
   * Runs `call`, and commits the sequence values that it allocates on all nodes. Retries after a failure, and returns
   * undefined if all attempts fail.
   */
  async write(database: string, call: AllocationCall): Promise<SequenceAllocations | undefined> {
    for (let attempt = 1; attempt <= ATTEMPTS; attempt++) {
      const claims = await this.run(database, (client) => this.commit(client, database, call));
      if (claims !== undefined) return claims;
    }
    return undefined;
  }

  /** Like `write`, but makes only one attempt and rejects if that fails. Call it inside a callback of `run`. */
  commit(client: ControlClient, database: string, call: AllocationCall): Promise<SequenceAllocations> {
    if (call.needsNoScope === true) return this.#commit(client, database, call);
    return withAllocationScope(this.#options, database, () => this.#commit(client, database, call));
  }

  async #commit(
    client: ControlClient,
    database: string,
    { sql, values, needsNoScope, isRenewal, refuse }: AllocationCall,
  ): Promise<SequenceAllocations> {
    const { commits, carry } = this.#options;
    let isCommitted = false;
    try {
      await client.ask('BEGIN');
      const { rows } = await client.ask<{ claims: string | null }>(`SELECT ${sql} AS claims`, values);
      const claims = readAllocations(rows[0].claims) ?? NO_ALLOCATIONS;
      if (claims.toSend === undefined) return claims;
      const lost = await refuse?.(claims);
      if (lost !== undefined) return { ...NO_ALLOCATIONS, lost };
      const plain = commits.allocate(database);
      const gid = isRenewal === true ? withFullSeniority(plain) : plain;
      await client.ask({ name: 'emit', text: EMIT, values: [Buffer.from(carry(gid, claims.toSend)), gid] });
      // `prepareAndCommit` can return before the server has replied to PREPARE TRANSACTION. Send its queries through
      // `client.ask`, which runs one query at a time, so that the ROLLBACK below waits for that reply.
      const connection = { query: (text: string) => client.ask(text) };
      // Wait until all members have committed, so that they know the sequence block's new owner. A request to hand the
      // block over may follow at once. The recipient of a handover waits for its own commit instead.
      const error = await prepareAndCommit(
        connection,
        commits,
        gid,
        database,
        needsNoScope === true ? 'on' : 'remote_apply',
      );
      if (error !== undefined) throw error;
      isCommitted = true;
      return claims;
    } finally {
      if (!isCommitted) await client.ask('ROLLBACK');
    }
  }

  async #connect(database: string): Promise<ControlClient> {
    const client = await this.#options.connect(database);
    try {
      await client.ask(`${WRITER_SETTINGS}; ${this.#options.settings ?? ''}`);
      return client;
    } catch (error) {
      await client.end();
      throw error;
    }
  }

  #client(database: string): Promise<ControlClient> {
    const known = this.#clients.get(database);
    if (known !== undefined) return known;
    const client = this.#connect(database);
    this.#clients.set(database, client);
    const forget = (): void => {
      if (this.#clients.get(database) === client) this.#clients.delete(database);
    };
    client.then((one) => one.once('end', forget), forget);
    return client;
  }
}
