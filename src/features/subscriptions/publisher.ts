import { tableName } from '../../replication/apply/rows/statements.ts';
import { parseLsn, type Lsn } from '../../runtime/ids.ts';
import type { KeepaliveSettings } from '../../runtime/sockets.ts';
import { plainLiteral, quote } from '../../runtime/sql-text.ts';
import { ServerConnection } from '../../postgres/connection.ts';
import type { Relation } from '../../replication/pgoutput/messages.ts';
import { invalidPort, readConninfo } from './conninfo.ts';
import { cannotConnect, requireSuperuser, type Definition } from './definition.ts';

export interface PublishedTable {
  /** The quoted, schema-qualified name. */
  readonly name: string;
  readonly relation: Relation;
  /** The query that returns the published rows and columns. */
  readonly query: string;
}

/**
 * Returns a query for the published tables.
 *
 * - Column lists and row filters are read through JSON, because pg_publication_tables lacks them before PostgreSQL 15.
 * - Generated columns are included only from PostgreSQL 18 on.
 * - A partition is omitted if one of its ancestors is published too, because the ancestor includes its rows.
 */
const tablesSql = (publications: string, version: number): string => `
WITH published AS MATERIALIZED (
  SELECT t.schemaname, t.tablename, to_jsonb(t) AS more, c.oid, c.relkind FROM pg_publication_tables t
  JOIN pg_namespace n ON n.nspname = t.schemaname JOIN pg_class c ON c.relnamespace = n.oid AND c.relname = t.tablename
  WHERE t.pubname IN (${publications}) AND t.schemaname <> 'multimaster')
SELECT p.schemaname, p.tablename, p.relkind,
  string_agg('(' || coalesce(p.more ->> 'rowfilter', 'true') || ')', ' OR '),
  min((SELECT coalesce(json_agg(a.attname ORDER BY a.attnum), '[]')::text FROM pg_attribute a
    WHERE a.attrelid = p.oid AND a.attnum > 0 AND NOT a.attisdropped
      AND coalesce(p.more -> 'attnames' ? a.attname, true)
      AND (a.attgenerated = '' OR ${version >= 180_000})))
FROM published p
WHERE NOT EXISTS (SELECT FROM pg_partition_ancestors(p.oid) a
  WHERE a.relid <> p.oid AND a.relid IN (SELECT oid FROM published))
GROUP BY 1, 2, 3`;

/** Leaves `role` unset, because the publisher's administrator decides under which role a subscriber reads. */
const SETTINGS = { role: undefined };

/** A replication connection to a subscription's publisher. */
export class Publisher {
  readonly connection: ServerConnection;
  readonly #definition: Definition;

  private constructor(connection: ServerConnection, definition: Definition) {
    this.connection = connection;
    this.#definition = definition;
  }

  /**
   * Connects to the publisher. The connection is closed when `signal` is aborted. As for PostgreSQL's apply worker, the
   * publisher converts its text to the encoding of the `subscriber` that stores it.
   */
  static async connect(
    definition: Definition,
    keepalive: KeepaliveSettings | undefined,
    signal: AbortSignal,
    subscriber?: ServerConnection,
  ): Promise<Publisher> {
    requireSuperuser(definition);
    const port = invalidPort(definition.conninfo);
    if (port !== undefined) throw cannotConnect(definition, `invalid port number: "${port}"`);
    const failures = new Set<string>();
    for (const candidate of readConninfo(definition.conninfo, definition.name)) {
      const connection = await ServerConnection.connect({
        ...candidate,
        settings: SETTINGS,
        replication: true,
        isForeign: true,
        textFor: subscriber,
        ...(keepalive && { keepalive }),
      }).catch((error: unknown) => void failures.add((error as Error).message));
      if (connection !== undefined) return new Publisher(closeOnAbort(signal, connection), definition);
    }
    throw cannotConnect(definition, [...failures].join('; '));
  }

  async tables(): Promise<PublishedTable[]> {
    const publications = this.#definition.publications.map(plainLiteral).join(', ');
    const rows = await this.connection.query(tablesSql(publications, this.connection.serverVersion));
    return (rows as string[][]).map(([schema, table, kind, filter, names]) => {
      const columns = (JSON.parse(names) as string[]).map((name) => ({ name, key: false, typeOid: 0 }));
      const relation: Relation = { id: 0, schema, name: table, identity: 'n', columns };
      const name = tableName(relation);
      const list = columns.map((column) => quote(column.name)).join(', ');
      return { name, relation, query: `SELECT ${list} FROM ${kind === 'p' ? '' : 'ONLY'} ${name} WHERE ${filter}` };
    });
  }

  async missingPublications(): Promise<string[]> {
    const found = (await this.connection.query('SELECT pubname FROM pg_publication')).flat();
    return this.#definition.publications.filter((name) => !found.includes(name));
  }

  /** Returns the subscription's publications that are FOR ALL SEQUENCES, which exists from PostgreSQL 19 on. */
  async publicationsOfSequences(): Promise<string[]> {
    const sql = `SELECT pubname FROM pg_publication p WHERE to_jsonb(p) ->> 'puballsequences' = 'true'`;
    const found = (await this.connection.query(sql)).flat();
    return this.#definition.publications.filter((name) => found.includes(name));
  }

  async createSlot(slot: string, hasFailover: boolean): Promise<void> {
    const options = hasFailover ? `(SNAPSHOT 'nothing', FAILOVER)` : 'NOEXPORT_SNAPSHOT';
    await this.connection.query(`CREATE_REPLICATION_SLOT ${quote(slot)} LOGICAL pgoutput ${options}`);
  }

  /** Drops a replication slot, after terminating the walsender through which a node may still be reading it. */
  async dropSlot(slot: string): Promise<void> {
    await this.connection.query(
      `SELECT pg_terminate_backend(active_pid) FROM pg_replication_slots WHERE slot_name = ${plainLiteral(slot)}`,
    );
    await this.connection.query(`DROP_REPLICATION_SLOT ${quote(slot)} WAIT`);
  }

  /** Calls `read` with an LSN, in a snapshot that sees exactly the transactions committed before that LSN. */
  async inSnapshot(read: (position: Lsn) => Promise<void>): Promise<void> {
    const { connection } = this;
    const slot = `pg_sync_${connection.pid}`;
    await connection.query('BEGIN READ ONLY ISOLATION LEVEL REPEATABLE READ');
    const [[, position]] = await connection.query(
      `CREATE_REPLICATION_SLOT ${slot} TEMPORARY LOGICAL pgoutput USE_SNAPSHOT`,
    );
    await read(parseLsn(position ?? ''));
    await connection.query('COMMIT');
    await connection.query(`DROP_REPLICATION_SLOT ${slot}`);
  }
}

function closeOnAbort(signal: AbortSignal, connection: ServerConnection): ServerConnection {
  if (signal.aborted) connection.destroy();
  else signal.addEventListener('abort', () => connection.destroy());
  return connection;
}
