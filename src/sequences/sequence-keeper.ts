import type { ServerObjects } from '../jobs/server-objects.ts';
import type { ControlClient } from '../postgres/control-client.ts';
import { GID_PREFIX, SEQUENCES_PREFIX } from '../postgres/message-prefixes.ts';
import { prepareAndCommit } from '../postgres/own-commit.ts';
import { isCreated } from '../replication/databases/known-databases.ts';
import type { Gid, NodeId } from '../runtime/ids.ts';
import type { Logger } from '../runtime/log.ts';
import { periodically } from '../runtime/periodic.ts';
import { literal } from '../runtime/sql-text.ts';
import type { Commits } from '../ports/commits.ts';
import type { Sequences } from '../ports/schema.ts';

/**
 * Milliseconds between two scans for sequences that count in steps, and after a scan that found none. Only sessions
 * from before the upgrade create more.
 */
const INTERVAL = 1000;
const IDLE_INTERVAL = 60_000;
/** Another node may share out values of the same sequence at the same moment. */
const ATTEMPTS = 5;

export interface SequenceKeeperOptions {
  /** By what the log calls them. */
  readonly databases: () => readonly string[];
  /** All that hold data. */
  readonly nodes: () => readonly NodeId[];
  readonly commits: Pick<Commits, 'refusal' | 'allocate' | 'begin'>;
  readonly objects: Pick<ServerObjects, 'ownWrite'>;
  /** Every node can read of blocks. */
  readonly isDue: () => boolean;
  readonly carry: (gid: Gid, claims: string) => string;
  readonly connect: (database: string) => Promise<ControlClient>;
  readonly log: Logger;
}

/**
 * Allocates new values for this node's sequences (catalog/sql/sequence-blocks.ts) before they run out, in transactions
 * like those of clients. Once all nodes are upgraded, it also restores the declared increment of sequences that count
 * in steps (sequences.ts): each node records how far its steps go, and one of them restarts the sequence beyond that.
 */
export class SequenceKeeper implements Sequences {
  readonly #options: SequenceKeeperOptions;
  readonly #clients = new Map<string, Promise<ControlClient>>();
  /** By database: one transaction after the other. */
  readonly #last = new Map<string, Promise<unknown>>();
  readonly #extending = new Map<string, Promise<boolean>>();
  readonly #nextScan = new Map<string, number>();
  #stopScanning: (() => void) | undefined;

  constructor(options: SequenceKeeperOptions) {
    this.#options = options;
  }

  start(): void {
    this.#stopScanning = periodically(INTERVAL, () => this.#scan());
  }

  async stop(): Promise<void> {
    this.#stopScanning?.();
    await Promise.all(this.#last.values());
    for (const client of this.#clients.values()) await (await client).end();
  }

  /** Nothing of this is connected to the database any more, until somebody uses a sequence there. */
  async leave(database: string): Promise<void> {
    await this.#disconnect(database);
    for (const known of [this.#last, this.#nextScan]) known.delete(database);
  }

  /** Waits for the transaction in progress. */
  async #disconnect(database: string): Promise<void> {
    const last = this.#last.get(database);
    await last;
    if (this.#last.get(database) !== last) return;
    const client = this.#clients.get(database);
    this.#clients.delete(database);
    await (await client?.catch(() => undefined))?.end();
  }

  get nodes(): readonly NodeId[] {
    return this.#options.nodes();
  }

  inBlocks(): boolean {
    return this.#options.isDue();
  }

  carry(gid: Gid, claims: string): string {
    return this.#options.carry(gid, claims);
  }

  /** Allocates the next block of a sequence, by its OID. Never rejects: the next use of the sequence tries again. */
  extend(database: string, relation: number): Promise<boolean> {
    return this.#once(database, `multimaster.extend_values(${relation}::pg_catalog.oid, $1::pg_catalog.int4[])`);
  }

  /** Not shared with a claim in progress, which may have read the sequence before the caller took its values. */
  claim(database: string, relation: number): Promise<boolean> {
    return this.#repeat(database, `multimaster.claim_apart(${relation}::pg_catalog.oid, $1::pg_catalog.int4[])`);
  }

  /** Checks after a duplicate key whether a sequence of the table has run into another node's values. */
  suspect(database: string, schema: string, table: string): Promise<boolean> {
    const name = `${literal(schema)}, ${literal(table)}`;
    return this.#once(database, `multimaster.extend_owned(${name}, $1::pg_catalog.int4[])`);
  }

  #once(database: string, call: string): Promise<boolean> {
    const key = `${database} ${call}`;
    const known = this.#extending.get(key);
    if (known !== undefined) return known;
    const done = this.#repeat(database, call).finally(() => this.#extending.delete(key));
    this.#extending.set(key, done);
    return done;
  }

  async #repeat(database: string, call: string): Promise<boolean> {
    for (let attempt = 1; attempt <= ATTEMPTS; attempt++) {
      const done = await this.#run(database, call);
      if (done !== 'again') return done;
    }
    return false;
  }

  #scan(): void {
    const now = performance.now();
    for (const database of this.#options.databases()) {
      // What is created now has sequences in blocks, unless its template has not.
      const first = isCreated(database) ? now + IDLE_INTERVAL : 0;
      if (!this.#nextScan.has(database)) this.#nextScan.set(database, first);
      if (!this.#options.isDue() || now < (this.#nextScan.get(database) ?? 0)) continue;
      this.#nextScan.set(database, Infinity);
      void this.#run(database, 'multimaster.take_over_steps($1::pg_catalog.int4[])').then((done) => {
        if (done === true) this.#options.log.info({ database }, 'converting sequences from steps to blocks');
        // No session from before the upgrade is in a database that was created since.
        const idle = isCreated(database) ? Infinity : IDLE_INTERVAL;
        this.#nextScan.set(database, performance.now() + (done === false ? idle : INTERVAL));
        // Most databases need nothing of this for long.
        if (done === false) void this.#disconnect(database);
      });
    }
  }

  /** One transaction, after those before. False: there was nothing to do. */
  #run(database: string, call: string): Promise<boolean | 'again'> {
    const done = (this.#last.get(database) ?? Promise.resolve()).then(() => this.#attempt(database, call));
    this.#last.set(database, done);
    return done;
  }

  async #attempt(database: string, call: string): Promise<boolean | 'again'> {
    const { commits, objects, log } = this.#options;
    if (commits.refusal() !== undefined) return 'again';
    try {
      return await objects.ownWrite(database, () => this.#write(database, call));
    } catch (error) {
      log.debug({ err: error, database }, 'could not allocate values of a sequence; retrying');
      return 'again';
    }
  }

  async #write(database: string, call: string): Promise<boolean | 'again'> {
    const client = await this.#client(database);
    try {
      await client.ask('BEGIN');
      const { rows } = await client.ask<{ claims: string | null }>(`SELECT ${call} AS claims`, [this.nodes]);
      if (rows[0].claims === null) return false;
      return await this.#commit(client, database, rows[0].claims);
    } finally {
      await client.ask('ROLLBACK');
    }
  }

  async #commit(client: ControlClient, database: string, claims: string): Promise<boolean | 'again'> {
    const { commits, carry } = this.#options;
    const gid = commits.allocate(database);
    const emit = 'SELECT pg_catalog.pg_logical_emit_message(true, $1, $2::pg_catalog.text)';
    await client.ask(emit, [SEQUENCES_PREFIX, carry(gid, claims)]);
    await client.ask(emit, [GID_PREFIX, gid]);
    // The outcome can precede the answer to PREPARE, and `ask` keeps the next statement behind that answer.
    const error = await prepareAndCommit({ query: (sql) => client.ask(sql) }, commits, gid, database);
    return error === undefined ? true : 'again';
  }

  #client(database: string): Promise<ControlClient> {
    const known = this.#clients.get(database);
    if (known !== undefined) return known;
    const client = this.#options.connect(database);
    this.#clients.set(database, client);
    const forget = () => this.#clients.delete(database);
    client.then((one) => one.once('end', forget), forget);
    return client;
  }
}
