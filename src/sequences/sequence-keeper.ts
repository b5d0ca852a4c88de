import type { Sequences } from '../ports/schema.ts';
import { isCreated } from '../replication/databases/known-databases.ts';
import type { Gid, NodeId } from '../runtime/ids.ts';
import { periodically } from '../runtime/periodic.ts';
import { literal } from '../runtime/sql-text.ts';
import { ClaimWriter, type ClaimWriterOptions } from './claim-writer.ts';

/**
 * Milliseconds between two scans for sequences that count in steps, and after a scan that found none. Only sessions
 * from before the upgrade create more.
 */
const INTERVAL = 1000;
const IDLE_INTERVAL = 60_000;
const NODES = '$1::pg_catalog.int4[]';

export interface SequenceKeeperOptions extends ClaimWriterOptions {
  /** By what the log calls them. */
  readonly databases: () => readonly string[];
  /** All that hold data. */
  readonly nodes: () => readonly NodeId[];
  /** Every node can read of blocks. */
  readonly isDue: () => boolean;
}

/**
 * Allocates new values for this node's sequences (catalog/sql/sequences/blocks.sql) before they run out, in
 * transactions like those of clients. Once all nodes are upgraded, it also restores the declared increment of sequences
 * that count in steps (sequences.ts): each node records how far its steps go, and one of them restarts the sequence
 * beyond that.
 */
export class SequenceKeeper implements Sequences {
  readonly writer: ClaimWriter;
  readonly #options: SequenceKeeperOptions;
  readonly #extending = new Map<string, Promise<boolean>>();
  readonly #nextScan = new Map<string, number>();
  #stopScanning: (() => void) | undefined;

  constructor(options: SequenceKeeperOptions) {
    this.#options = options;
    this.writer = new ClaimWriter(options);
  }

  start(): void {
    this.#stopScanning = periodically(INTERVAL, () => this.#scan());
  }

  async stop(): Promise<void> {
    this.#stopScanning?.();
    await this.writer.stop();
  }

  /** Nothing of this is connected to the database any more, until somebody uses a sequence there. */
  async leave(database: string): Promise<void> {
    await this.writer.leave(database);
    this.#nextScan.delete(database);
  }

  forgetDatabase(database: string): void {
    // A scan may have run since `leave`.
    this.#nextScan.delete(database);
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
    return this.#once(database, `multimaster.extend_values(${relation}::pg_catalog.oid, ${NODES})`);
  }

  /** Not shared with a claim in progress, which may have read the sequence before the caller took its values. */
  async claim(database: string, relation: number, wasSet: boolean): Promise<boolean> {
    const sql = `multimaster.claim_apart(${relation}::pg_catalog.oid, ${wasSet}, ${NODES})`;
    const claims = await this.writer.write(database, { sql, values: [this.nodes] });
    for (const due of claims?.due ?? []) void this.extend(database, due);
    return claims !== undefined && claims.lost === undefined;
  }

  /** Checks after a duplicate key whether a sequence of the table has run into another node's values. */
  suspect(database: string, schema: string, table: string): Promise<boolean> {
    const name = `${literal(schema)}, ${literal(table)}`;
    return this.#once(database, `multimaster.extend_owned(${name}, ${NODES})`);
  }

  /** Shares a call that is in progress. Returns true if it has committed claims. */
  #once(database: string, sql: string): Promise<boolean> {
    const key = `${database} ${sql}`;
    const known = this.#extending.get(key);
    if (known !== undefined) return known;
    const done = this.writer
      .write(database, { sql, values: [this.nodes] })
      .then((claims) => claims?.told !== undefined)
      .finally(() => this.#extending.delete(key));
    this.#extending.set(key, done);
    return done;
  }

  #scan(): void {
    const now = performance.now();
    for (const database of this.#options.databases()) {
      // What is created now has sequences in blocks, unless its template has not.
      const first = isCreated(database) ? now + IDLE_INTERVAL : 0;
      if (!this.#nextScan.has(database)) this.#nextScan.set(database, first);
      if (!this.#options.isDue() || now < (this.#nextScan.get(database) ?? 0)) continue;
      this.#nextScan.set(database, Infinity);
      void this.#convert(database);
    }
  }

  async #convert(database: string): Promise<void> {
    const { writer } = this;
    const call = { sql: `multimaster.take_over_steps(${NODES})`, values: [this.nodes] };
    const claims = await writer.run(database, (client) => writer.commit(client, database, call));
    if (claims?.told !== undefined) this.#options.log.info({ database }, 'converting sequences from steps to blocks');
    const isDone = claims !== undefined && claims.told === undefined;
    // No session from before the upgrade is in a database that was created since.
    const idle = isCreated(database) ? Infinity : IDLE_INTERVAL;
    this.#nextScan.set(database, performance.now() + (isDone ? idle : INTERVAL));
    if (isDone) writer.release(database);
  }
}
