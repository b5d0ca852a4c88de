import type { SequenceMover, Sequences } from '../../../ports/schema.ts';
import { isCreated } from '../../../replication/databases/known-databases.ts';
import type { Gid, NodeId } from '../../../runtime/ids.ts';
import { literal } from '../../../runtime/sql-text.ts';
import type { SafetyNames } from '../../../sql/names.ts';
import { ConversionScans } from '../../../upgrade/postgres/conversion-scans.ts';
import { AllocationWriter, type AllocationWriterOptions } from '../allocation-writer.ts';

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
  readonly isMixed: () => boolean;
  /** Whether this node converts the sequences from blocks to turns. Two nodes that did would conflict. */
  readonly converts: () => boolean;
  readonly onConverted: (database: string, sequences: readonly string[]) => void;
}

/**
 * Allocates new sequence blocks for this node before its values run out, in transactions that commit on all nodes
 * (upgrade/postgres/sequence-blocks/blocks.sql).
 */
export class SequenceKeeper implements Sequences {
  readonly writer: AllocationWriter;
  readonly #options: SequenceKeeperOptions;
  readonly #extending = new Map<string, Promise<boolean>>();
  readonly #scans: ConversionScans;
  /** The result of `#unownedSequences` for each version of a schema. */
  readonly #unowned = new WeakMap<SafetyNames, readonly number[]>();

  constructor(options: SequenceKeeperOptions) {
    this.#options = options;
    this.writer = new AllocationWriter(options);
    this.#scans = new ConversionScans({
      databases: options.databases,
      isCreated,
      convert: (key) => this.#convert(key),
    });
  }

  start(): void {
    this.#scans.start();
  }

  async stop(): Promise<void> {
    this.#scans.stop();
    await this.writer.stop();
  }

  scanSoon(): void {
    this.#scans.hurry();
  }

  /** Disconnects from a database. The next allocation there connects again. */
  async leave(database: string): Promise<void> {
    await this.writer.leave(database);
    this.#scans.forget(database);
  }

  forgetDatabase(database: string): void {
    // A scan may have added the entry again since `leave` deleted it.
    this.#scans.forget(database);
  }

  get nodes(): readonly NodeId[] {
    return this.#options.nodes();
  }

  get isMixed(): boolean {
    return this.#options.isMixed();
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

  /**
   * Advances the conversion of sequences from interleaved values to blocks, and from blocks to turns. Returns whether
   * this node has nothing left to do.
   */
  async #convert(database: string): Promise<boolean> {
    const { writer } = this;
    const { isMixed, converts, onConverted, log } = this.#options;
    const toTurns = !isMixed() && converts() ? 'multimaster.convert_sequences()' : 'NULL';
    const call = { sql: `coalesce(multimaster.take_over_steps(${NODES}), ${toTurns})`, values: [this.nodes] };
    const allocations = await writer.run(database, (client) => writer.commit(client, database, call));
    if (allocations === undefined) return false;
    if (allocations.toSend === undefined) writer.release(database);
    else {
      log.info({ database }, 'converting sequences');
      onConverted(database, allocations.names);
    }
    return allocations.toSend === undefined;
  }
}
