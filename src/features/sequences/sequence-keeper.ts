import type { SequenceMover, Sequences } from '../../ports/schema.ts';
import { isCreated } from '../../replication/databases/known-databases.ts';
import type { Gid, NodeId } from '../../runtime/ids.ts';
import { periodically } from '../../runtime/periodic.ts';
import { literal } from '../../runtime/sql-text.ts';
import type { SafetyNames } from '../../sql/names.ts';
import { AllocationWriter, type AllocationWriterOptions } from './allocation-writer.ts';

/**
 * Milliseconds between scans for old-style sequences, which interleave the nodes' values and must be converted to
 * sequence blocks. IDLE_INTERVAL applies after a scan that found none. The scans continue because a session that began
 * before the upgrade can still create such sequences.
 */
const INTERVAL = 1000;
const IDLE_INTERVAL = 60_000;
const NODES = '$1::pg_catalog.int4[]';

const UNOWNED = `SELECT ARRAY(SELECT s.seqrelid FROM pg_catalog.pg_sequence s WHERE NOT EXISTS (
  SELECT FROM pg_catalog.pg_depend d
  WHERE d.classid = 'pg_class'::regclass AND d.objid = s.seqrelid AND d.refclassid = 'pg_class'::regclass OFFSET 0
)) AS sequences`;

export interface SequenceKeeperOptions extends AllocationWriterOptions {
  /** Returns the keys of the databases. */
  readonly databases: () => readonly string[];
  /** Returns all nodes that store data. */
  readonly nodes: () => readonly NodeId[];
  /** Returns the cached facts about a database's schema. Every schema change replaces the object. */
  readonly safety: (database: string) => SafetyNames | undefined;
  readonly reportUnordered: SequenceMover['reportUnordered'];
}

/**
 * Allocates new sequence blocks for this node before its values run out, in transactions that commit on all nodes
 * (catalog/sql/sequences/blocks.sql).
 *
 * Older versions made sequences count in _steps_: a larger increment interleaves the nodes' values, as in 1, 4, 7 on
 * one node and 2, 5, 8 on the next (catalog/sql/sequences/steps.sql). This class converts such sequences to blocks.
 * Each node records a limit for its interleaved values. One node then restarts the sequence beyond all those limits,
 * with its declared increment.
 */
export class SequenceKeeper implements Sequences {
  readonly writer: AllocationWriter;
  readonly #options: SequenceKeeperOptions;
  readonly #extending = new Map<string, Promise<boolean>>();
  readonly #nextScan = new Map<string, number>();
  /** The result of `#unownedSequences` for each version of a schema. */
  readonly #unowned = new WeakMap<SafetyNames, readonly number[]>();
  #stopScanning: (() => void) | undefined;

  constructor(options: SequenceKeeperOptions) {
    this.#options = options;
    this.writer = new AllocationWriter(options);
  }

  start(): void {
    this.#stopScanning = periodically(INTERVAL, () => this.#scan());
  }

  async stop(): Promise<void> {
    this.#stopScanning?.();
    await this.writer.stop();
  }

  /** Disconnects from a database. The next allocation there connects again. */
  async leave(database: string): Promise<void> {
    await this.writer.leave(database);
    this.#nextScan.delete(database);
  }

  forgetDatabase(database: string): void {
    // A scan may have added the entry again since `leave` deleted it.
    this.#nextScan.delete(database);
  }

  get nodes(): readonly NodeId[] {
    return this.#options.nodes();
  }

  allocationMessage(gid: Gid, allocations: string): string {
    return this.#options.carry(gid, allocations);
  }

  /** Allocates the next block of a sequence, by its OID. Never rejects: the next use of the sequence tries again. */
  extend(database: string, relation: number): Promise<boolean> {
    return this.#allocateShared(database, `multimaster.extend_values(${relation}::pg_catalog.oid, ${NODES})`);
  }

  /**
   * Allocates to this node the values that nextval() has already returned here, and returns whether it could. Unlike
   * `extend`, it never shares the result of a concurrent call, which may have read the sequence too early to see the
   * caller's values.
   */
  async allocateUsed(database: string, relation: number, wasSet: boolean, isCommitted = false): Promise<boolean> {
    const sql = `multimaster.claim_apart(${relation}::pg_catalog.oid, ${wasSet}, ${NODES})`;
    const allocations = await this.writer.write(database, {
      sql,
      values: [this.nodes],
      refuse: async ({ unordered }) => {
        const refused = await this.#options.reportUnordered(database, unordered);
        return isCommitted ? undefined : refused;
      },
    });
    for (const due of allocations?.due ?? []) void this.extend(database, due);
    return allocations !== undefined && allocations.lost === undefined;
  }

  /** Called after a duplicate key error. Checks whether a sequence of the table has run into another node's values. */
  async extendAfterDuplicate(database: string, schema: string, table: string): Promise<boolean> {
    const name = `${literal(schema)}, ${literal(table)}`;
    const unowned = await this.#unownedSequences(database);
    return await this.#allocateShared(database, `multimaster.extend_owned(${name}, ${NODES}, '{${unowned.join()}}')`);
  }

  /** Returns the OIDs of the sequences that no table owns. They are cached, because no index finds them. */
  async #unownedSequences(database: string): Promise<readonly number[]> {
    const safety = this.#options.safety(database);
    const known = safety && this.#unowned.get(safety);
    if (known !== undefined) return known;
    const found = await this.writer.run(database, (client) => client.ask<{ sequences: number[] }>(UNOWNED));
    if (found === undefined) return [];
    const [{ sequences }] = found.rows;
    if (safety !== undefined && safety.changingSince === undefined) this.#unowned.set(safety, sequences);
    return sequences;
  }

  /**
   * Runs `sql`, which allocates sequence values, and returns whether any allocation was committed. Concurrent calls
   * with the same arguments share one execution.
   */
  #allocateShared(database: string, sql: string): Promise<boolean> {
    const key = `${database} ${sql}`;
    const known = this.#extending.get(key);
    if (known !== undefined) return known;
    const done = this.writer
      .write(database, { sql, values: [this.nodes], isRenewal: true })
      .then((allocations) => allocations?.toSend !== undefined)
      .finally(() => this.#extending.delete(key));
    this.#extending.set(key, done);
    return done;
  }

  #scan(): void {
    const now = performance.now();
    for (const database of this.#options.databases()) {
      // Delay the first scan of a database that was created through a proxy. The scan looks for sequences that are not
      // yet divided into blocks, and such a database has none unless its template did.
      const first = isCreated(database) ? now + IDLE_INTERVAL : 0;
      if (!this.#nextScan.has(database)) this.#nextScan.set(database, first);
      if (now < (this.#nextScan.get(database) ?? 0)) continue;
      this.#nextScan.set(database, Infinity);
      void this.#convert(database);
    }
  }

  async #convert(database: string): Promise<void> {
    const { writer } = this;
    const call = { sql: `multimaster.take_over_steps(${NODES})`, values: [this.nodes] };
    const allocations = await writer.run(database, (client) => writer.commit(client, database, call));
    if (allocations?.toSend !== undefined)
      this.#options.log.info({ database }, 'converting sequences from steps to blocks');
    const isDone = allocations !== undefined && allocations.toSend === undefined;
    // Only sessions from before the upgrade to sequence blocks can create more sequences to convert. A database that
    // was created after the upgrade has no such sessions, so it needs no more scans.
    const idle = isCreated(database) ? Infinity : IDLE_INTERVAL;
    this.#nextScan.set(database, performance.now() + (isDone ? idle : INTERVAL));
    if (isDone) writer.release(database);
  }
}
