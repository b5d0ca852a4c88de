import * as z from 'zod';
import { COMPARE_EXACTLY } from '../../catalog/sql/fragments.ts';
import type { BypassRecord, UnscannedWal } from '../../cluster/bypass-record.ts';
import { CommandError, type CommandService } from '../../cluster/links/command-channel.ts';
import type { Comparison } from '../comparison/comparison.ts';
import { operation, required } from '../comparison/verify/service.ts';
import type { ControlClient } from '../../postgres/control-client.ts';
import { errorCode } from '../../postgres/errors.ts';
import { REPAIR_WRITER } from '../../replication/apply/locks/process-kinds.ts';
import { APPLICATION_NAME } from '../../replication/commit/origins.ts';
import { UNKNOWN_OID } from '../../replication/decode/undecodable.ts';
import { removeDurably } from '../../runtime/durable-file.ts';
import { PgError } from '../../runtime/errors.ts';
import { faultPoint } from '../../runtime/fault-points.ts';
import type { Logger } from '../../runtime/log.ts';
import { Lifecycle } from '../../runtime/lifecycle.ts';
import { PAGE_ROWS, RETRY, ROW, TID, type Applied } from './protocol.ts';
import { Round } from './round.ts';
import { BUCKETS, hashesIn, rowsAt } from './row-queries.ts';
import { savedRowsPath, saveRows } from './saved-rows.ts';
import { LOCK_FAILURES } from './table-locks.ts';
import { writeChanges } from './write-changes.ts';

export const REPAIR_SERVICE = 'repair';

/** The parts of a proxy that its repairs use. */
export interface RepairNode {
  readonly dataDir: string;
  readonly connect: (database: string, applicationName: string) => Promise<ControlClient>;
  /** Returns the key in the decision log of each replicated database, by name. */
  readonly databases: () => ReadonlyMap<string, string>;
  readonly dataNodes: () => readonly number[];
  readonly isMember: () => boolean;
  /** Whether this node is receiving a copy of another node's data, or has a copy to install. */
  readonly isRecloning: () => boolean;
  readonly bypasses: BypassRecord;
  readonly comparison: Pick<Comparison, 'forget'>;
  readonly log: Logger;
  /** The repair in progress. Two repairs at once could each insert a missing row, or swap two nodes' rows. */
  current?: CommandService | undefined;
}

/** The SQLSTATEs of a lock conflict, a concurrent schema change, and a session that a replay has terminated. */
const TRANSIENT = [...LOCK_FAILURES, '40001', '57P01'];

const table = z.string();
const located = z.object({ table, tids: z.array(TID).max(PAGE_ROWS) });

interface Comparing {
  readonly database: string;
  readonly key: string;
  readonly round: Round;
  /** The unscanned WAL that was known before the snapshot. */
  readonly unseen: readonly UnscannedWal[];
}

/** The steps of `pgmm repair` on one node (docs/internals/repair.md). They are part of the peer protocol. */
export class RepairService implements CommandService {
  readonly #node: RepairNode;
  readonly #clients: ControlClient[] = [];
  #comparing: Comparing | undefined;
  /** The commit in progress, which `close` waits for so that the next repair sees its outcome. */
  #commit: Promise<unknown> | undefined;
  readonly #lifecycle = new Lifecycle();

  readonly operations = {
    /** Reserves this node for the repair. Returns whether the node can take part. */
    reserve: operation(z.null(), () => {
      if ((this.#node.current ??= this) !== this) throw new Error('another repair is in progress');
      return Promise.resolve(this.#node.isMember());
    }),
    /** Begins a round in a database, before its snapshot is taken. Returns the IDs of all data nodes. */
    begin: operation(z.string(), (database) => this.#begin(database)),
    /** Makes the round compare exact texts. It must precede `tables`. */
    compareExactly: operation(z.null(), () => this.#round.compareExactly().then(() => null)),
    tables: operation(z.object({ snapshot: z.string(), names: z.array(table).nullable() }), ({ snapshot, names }) =>
      this.#round.open(snapshot, names),
    ),
    buckets: operation(table, (name) => this.#round.read(name, BUCKETS)),
    hashes: operation(z.object({ table, buckets: z.array(z.int()) }), (input) =>
      this.#round.read(input.table, hashesIn(input.buckets)),
    ),
    /** Returns the rows at the first of the locations, as many as fit into a page. */
    rows: operation(located, (input) => this.#round.read(input.table, rowsAt(input.tids))),
    /** Like `rows`, but keeps the rows for `apply` to delete, and returns their number. */
    delete: operation(located, async (input) => {
      const rows = await this.#round.read(input.table, rowsAt(input.tids));
      this.#round.add(input.table, 'deleted', rows);
      return rows.length;
    }),
    /** Keeps rows for `apply` to insert. */
    insert: operation(z.object({ table, rows: z.array(ROW) }), (input) => {
      this.#round.add(input.table, 'inserted', input.rows);
      return Promise.resolve(null);
    }),
    mayRepeat: operation(z.object({ sequence: z.string(), numbers: z.array(z.string()) }), ({ sequence, numbers }) =>
      this.#round.mayRepeat(sequence, numbers),
    ),
    apply: operation(z.object({ dryRun: z.boolean() }), ({ dryRun }) => this.#apply(dryRun)),
    /** Returns the tables of all databases for which a bypass is recorded. */
    bypassed: operation(z.null(), () => Promise.resolve(this.#node.bypasses.tables)),
    /** Whether a recorded bypass may concern the table with this OID in the round's database. */
    mayBeBypassed: operation(z.int(), (oid) => {
      const { key } = required(this.#comparing, 'begin');
      const { tables } = this.#node.bypasses;
      return Promise.resolve(tables.some((one) => (one.key ?? key) === key && [oid, UNKNOWN_OID].includes(one.oid)));
    }),
    /**
     * Clears the alarms of the round's tables, which the command has found equal on the given nodes. Returns the
     * databases in which all tables must still be compared.
     */
    equal: operation(z.array(z.int()), (nodes) => Promise.resolve(this.#clearAlarms(nodes))),
  };

  constructor(node: RepairNode) {
    this.#node = node;
  }

  async call(name: string, input?: unknown): Promise<unknown> {
    if (!Object.hasOwn(this.operations, name)) throw new Error(`unknown operation "${name}"`);
    if (this.#lifecycle.isStopped()) throw new Error('the command has disconnected');
    if (name !== 'reserve' && this.#node.current !== this) throw new Error('the operation "reserve" must come first');
    try {
      return await this.operations[name as keyof RepairService['operations']](input as never);
    } catch (error) {
      if (!(error instanceof PgError)) throw error;
      const message = error.detail === undefined ? error.message : `${error.message}: ${error.detail}`;
      throw new CommandError(TRANSIENT.includes(error.sqlstate) ? RETRY : errorCode(error), message);
    }
  }

  async close(): Promise<void> {
    this.#lifecycle.stop();
    await Promise.allSettled([this.#commit]);
    const disconnected = this.#disconnect();
    if (this.#node.current === this) this.#node.current = undefined;
    await disconnected;
  }

  get #round(): Round {
    return required(this.#comparing, 'begin').round;
  }

  async #disconnect(): Promise<void> {
    await Promise.all(this.#clients.splice(0).map((client) => client.end()));
  }

  async #connect(database: string, applicationName: string): Promise<ControlClient> {
    const client = await this.#node.connect(database, applicationName);
    this.#clients.push(client);
    if (this.#lifecycle.isStopped()) await this.#disconnect();
    return client;
  }

  async #begin(database: string): Promise<readonly number[]> {
    const { databases, bypasses, dataNodes, isRecloning } = this.#node;
    // The copy can predate the repair, and would bring the difference back after the alarms are cleared.
    if (isRecloning()) throw new Error('a reclone is in progress: run the command again when it has finished');
    await this.#disconnect();
    const key = databases().get(database);
    if (key === undefined) throw new Error(`the cluster has no database "${database}"`);
    const { unseen } = bypasses.current;
    // Under this name, a schema change treats the reads like those of `pgmm verify`.
    const round = await Round.begin(await this.#connect(database, `${APPLICATION_NAME} verify`));
    this.#comparing = { database, key, round, unseen };
    return dataNodes();
  }

  /** Writes the round's changes. The rows are saved before any lock is taken, so that no writer waits for the disk. */
  async #apply(dryRun: boolean): Promise<Applied[]> {
    const { database, round } = required(this.#comparing, 'begin');
    const client = await this.#connect(database, REPAIR_WRITER);
    const files = new Map<string, string>();
    let mayHaveCommitted = false;
    try {
      if (round.isExact) await client.ask(COMPARE_EXACTLY);
      for (const change of round.changes.filter(({ deleted }) => !dryRun && deleted.length > 0)) {
        const path = savedRowsPath(this.#node.dataDir, database, change.table.name);
        await saveRows(path, change, client.codec);
        files.set(change.table.name, path);
      }
      const applied = (await writeChanges(client, round.changes)).map(({ table: { name }, deleted, inserted }) => ({
        table: name,
        deleted: deleted.length,
        inserted: inserted.length,
        file: files.get(name),
      }));
      if (dryRun) return applied;
      const { rows } = await client.ask<{ xid: string }>('SELECT pg_current_xact_id()::xid::text AS xid');
      faultPoint('repair.written');
      this.#node.bypasses.expectRepair(Number(rows[0].xid));
      this.#node.log.warn({ database, tables: applied }, 'committing a repair');
      this.#comparing = undefined;
      mayHaveCommitted = true;
      await (this.#commit = client.ask('COMMIT'));
      faultPoint('repair.committed');
      return applied;
    } finally {
      await client.end();
      if (!mayHaveCommitted) for (const path of files.values()) await removeDurably(path);
    }
  }

  #clearAlarms(nodes: readonly number[]): string[] {
    const { key, round, unseen } = required(this.#comparing, 'begin');
    const { comparison, bypasses, dataNodes, databases } = this.#node;
    for (const { name } of round.tables) comparison.forget(key, name, nodes, round.startedAt);
    if (!dataNodes().every((id) => nodes.includes(id))) return [];
    const missing = bypasses.clear(round.proofs(key), unseen, [...databases().values()]);
    return [...databases()].filter(([, one]) => missing.includes(one)).map(([name]) => name);
  }
}
