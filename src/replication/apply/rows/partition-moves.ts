import { readRowChange, type RowChange } from '../../pgoutput/tuples.ts';
import { MIN_BATCH_ROWS } from '../bulk/sink.ts';
import type { TableRecord } from './delayed-deletes.ts';
import type { ReplayRole } from '../roles/role.ts';
import { TableStatements, type TableCache } from './statements.ts';
import { loadTableInfo, type ColumnInfo } from './table-info.ts';

/** Combines the DELETE and INSERT of a moved row into one UPDATE, with the column order of the source partition. */
export function asUpdate(deleted: TableRecord, inserted: TableRecord): RowChange {
  const { row = [] } = readRowChange(inserted.record);
  const values = new Map(inserted.table.relation.columns.map(({ name }, i) => [name, row[i]]));
  const ordered = deleted.table.relation.columns.map(({ name }) => values.get(name));
  return { ...readRowChange(deleted.record), type: 'update', row: ordered };
}

/**
 * Decides how to replay a row's move between partitions, which is decoded as a DELETE and an INSERT.
 *
 * On a single server, a concurrent statement that waits for the moved row fails with 40001. If the replay ran a plain
 * DELETE, that statement would silently skip the row instead. So the move is replayed as an UPDATE of the partitioned
 * table. If that is impossible, the replay locks the source partition. Other writers then take their snapshots after
 * the replay has committed, and find the row in its new partition.
 */
export class PartitionMoves {
  readonly #role: ReplayRole;
  readonly #cache: TableCache;
  readonly #settle: () => Promise<void>;
  /**
   * For each pair of source and target partitions, the ancestor table whose UPDATE moves a row between them. The choice
   * depends on roles, so it is cached for only one transaction.
   */
  readonly #routes = new Map<string, TableStatements | undefined>();
  readonly #counts = new Map<TableStatements, number>();
  readonly #locked = new Set<TableStatements>();

  /** `settle` makes the connection ready for a catalog query. */
  constructor(role: ReplayRole, cache: TableCache, settle: () => Promise<void>) {
    this.#role = role;
    this.#cache = cache;
    this.#settle = settle;
  }

  /**
   * Returns the ancestor table whose UPDATE moves a row from `source` to `target`. If the move must be replayed as
   * DELETE and INSERT, locks `source` and returns undefined.
   */
  async route(source: TableStatements, target: TableStatements): Promise<TableStatements | undefined> {
    if (this.#locked.has(source)) return undefined;
    const key = `${source.id} ${target.id}`;
    if (!this.#routes.has(key)) this.#routes.set(key, await this.#find(source, target));
    const route = this.#routes.get(key);
    const count = (this.#counts.get(source) ?? 0) + 1;
    this.#counts.set(source, count);
    // If the source partition has no key, replay only a limited number of moves as UPDATEs, because each UPDATE may
    // have to scan the whole partition.
    if (route !== undefined && (source.relation.identity !== 'f' || count <= MIN_BATCH_ROWS)) return route;
    this.#locked.add(source);
    this.#role.asProxy.once(`LOCK TABLE ${source.only} IN EXCLUSIVE MODE`);
    return undefined;
  }

  /**
   * Locks the partitions `sources` (OIDs), from which rows may have moved to the given table. Does so only if a trigger
   * or CHECK constraint of that table can write. Such writes are decoded between a move's DELETE and its INSERT, so the
   * two cannot be combined into an UPDATE.
   */
  lockSources(sources: readonly string[], { info }: TableStatements): void {
    const values = `'{${sources.join(',')}}', ${info.oid}, ${typeof info.writers?.ofCheck === 'string'}`;
    this.#role.asProxy.once(`SELECT multimaster.lock_move_sources(${values})`);
  }

  async #find(source: TableStatements, target: TableStatements): Promise<TableStatements | undefined> {
    await this.#settle();
    const found = await this.#role.catalog.query(`SELECT n.nspname, c.relname
      FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
      WHERE c.oid = (SELECT multimaster.table_to_move(${source.info.oid}, ${target.info.oid}))`);
    if (found.length === 0) return undefined;
    const [schema, name] = found[0] as [string, string];
    const key = `move ${JSON.stringify([source.id, schema, name])}`;
    const route = this.#cache.statements.get(key) ?? (await this.#through(source, schema, name));
    this.#cache.statements.set(key, route);
    return route;
  }

  /** Returns statements that change the partition `source` through its ancestor `schema`.`name`. */
  async #through(source: TableStatements, schema: string, name: string): Promise<TableStatements> {
    const { catalog } = this.#role;
    const { oid } = source.info;
    const above = await loadTableInfo(catalog, { schema, name }, null);
    const keys = await catalog.query(`SELECT name, equals FROM multimaster.partition_keys(${oid})`);
    const operators = new Map(keys as [string, string][]);
    const columns = new Map<string, ColumnInfo>();
    for (const column of source.info.columns.values())
      columns.set(column.name, {
        ...column,
        identityAlways: above.columns.get(column.name)?.identityAlways === true,
        // A replayed UPDATE may avoid setting `unique` columns, because that can lock the row FOR UPDATE. There is no
        // need to avoid it here: moving a row takes that lock anyway.
        unique: false,
        // Also use the partition key's columns to find the row. Skip columns of a domain type: if the domain is over an
        // enum, the enum's equality operator would not accept it.
        indexed: column.indexed || (operators.has(column.name) && column.bare === null),
        equals: column.equals ?? operators.get(column.name) ?? null,
      });
    const info = { ...above, oid, columns, foreignKeys: [], isThroughAncestor: true };
    return new TableStatements({ ...source.relation, schema, name }, info, String(++this.#cache.lookups));
  }
}
