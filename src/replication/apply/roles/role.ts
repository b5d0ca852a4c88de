import type { ServerConnection } from '../../../postgres/connection.ts';
import { PgError } from '../../../runtime/errors.ts';
import type { RowChange } from '../../pgoutput/tuples.ts';
import type { RowLocks } from '../../row-locks/lock-record.ts';
import type { ForeignKeyCheck } from '../foreign-keys/foreign-key-checks.ts';
import type { RowCheck, StatementSink } from '../pipeline.ts';
import { constant, parentSql } from '../foreign-keys/placed-foreign-key.ts';
import { lockRows } from '../locks/replayed-locks.ts';
import type { TableSink } from './role-batch.ts';
import type { RolePipeline, Writer } from './role-pipeline.ts';
import { readSession, type OriginSession } from '../session-messages.ts';
import type { TableStatements } from '../rows/statements.ts';
import { needsOwner } from './table-access.ts';

/**
 * Selects the role under which rows are replayed if their table belongs to a superuser:
 *
 * - 'client': the original client's role, if the origin has sent it.
 * - 'proxy': always the table's owner.
 */
export type RowWriter = 'client' | 'proxy';

/**
 * Applies the client's settings, which arrive in a logical message. Any role can forge that message, and the apply
 * session is a superuser's. So the query skips:
 *
 * - settings that only a superuser may change;
 * - settings that an extension or language may define once it is loaded;
 * - unknown settings.
 */
const SET_SETTINGS = `
SELECT pg_catalog.set_config(s.key, s.value, true) FROM pg_catalog.json_each_text($1::pg_catalog.json) s
WHERE CASE WHEN s.key OPERATOR(pg_catalog.~) '[.]' THEN
    NOT EXISTS (SELECT FROM pg_catalog.pg_settings p WHERE pg_catalog.lower(p.name) OPERATOR(pg_catalog.=) s.key
      AND p.context OPERATOR(pg_catalog.<>) 'user')
    AND NOT EXISTS (
      SELECT FROM (SELECT l.lanname FROM pg_catalog.pg_language l
        UNION ALL SELECT e.extname FROM pg_catalog.pg_extension e) m (name)
      WHERE pg_catalog.starts_with(m.name::pg_catalog.text, pg_catalog.split_part(s.key, '.', 1))
    ) AND s.key OPERATOR(pg_catalog.!~) '^multimaster[.]'
  ELSE s.key OPERATOR(pg_catalog.=) ANY ($2::pg_catalog.text[])
    AND pg_catalog.current_setting(s.key, true) IS NOT NULL END`;

/**
 * The built-in settings that are copied from the client. None may affect how replayed values are parsed, which rules
 * out lc_monetary, array_nulls and xmloption. DateStyle and TimeZone are safe, because dates and times arrive in ISO
 * format with offsets.
 */
const CLIENT_SETTINGS = [
  ...['DateStyle', 'IntervalStyle', 'TimeZone', 'bytea_output', 'xmlbinary'],
  ...['lc_numeric', 'lc_time', 'default_text_search_config', 'transform_null_equals', 'application_name'],
];

/** Undoes SET_SETTINGS. Passing NULL to set_config() restores the value that the session started with. */
const RESET_SETTINGS = `SELECT pg_catalog.set_config(key, NULL, true)
FROM pg_catalog.json_object_keys($1::pg_catalog.json) key WHERE pg_catalog.current_setting(key, true) IS NOT NULL`;

/** The privileges needed to replay each type of change. SELECT is needed to find the row by its columns. */
const PRIVILEGES = { insert: '{INSERT}', update: '{SELECT,INSERT,UPDATE,DELETE}', delete: '{SELECT,DELETE}' };

const RUN_FOR_ORIGIN = 'SELECT multimaster.run_for_origin($1)';

function generatedKey({ relation }: TableStatements, key: string): PgError {
  return new PgError('0A000', `cannot check foreign key "${key}" of table "${relation.name}" on the other nodes`, {
    detail:
      'The key has a generated column, the table calls a user-defined function, ' +
      'and another role owns the referenced table.',
    hint: 'Give both tables the same owner, or make the column an ordinary one.',
  });
}

const list = (names: readonly string[]): Buffer => Buffer.from(`{${names.join(',')}}`);

/**
 * Passes an apply session's statements to RolePipeline, together with the original client's role and search path. A
 * replay has no other way to send a statement. A schema statement chooses its role itself (catalog/ddl-message.ts).
 *
 * Rows are written under the client's settings, because generated columns, CHECK constraints, indexes and domains can
 * depend on them. Those settings stay in effect until `resetSettings` or `nextSession`.
 */
export class ReplayRole {
  /** The sink for the proxy's own statements, which run under its superuser role. */
  readonly asProxy: StatementSink;
  /** The connection for the proxy's own catalog queries. The caller must first wait for all pipelined statements. */
  readonly catalog: ServerConnection;
  readonly #pipeline: RolePipeline;
  #sessions: readonly (OriginSession | undefined)[] = [];
  #writer: RowWriter = 'proxy';
  /** The index in `#sessions` of the session that wrote the current rows. */
  #at = 0;
  /** The client's settings as JSON, while they are in effect. */
  #settings: Buffer | undefined;
  #usedClientRole = false;

  constructor(connection: ServerConnection, pipeline: RolePipeline) {
    this.asProxy = this.#pipeline = pipeline;
    this.catalog = connection;
  }

  /**
   * Starts a replay attempt. `sessionMessages` carry the clients' settings and roles. The caller collects them in
   * advance, because in the WAL each message comes after the rows that it applies to.
   */
  begin(sessionMessages: readonly Buffer[], writer: RowWriter): void {
    this.#sessions = sessionMessages.map(readSession);
    this.#writer = writer;
    this.#at = 0;
    this.#settings = undefined;
    this.#usedClientRole = false;
    this.#pipeline.begin();
  }

  /**
   * True if rows were replayed without their client's settings, because the message with those settings was not passed
   * to `begin`.
   */
  get missedSession(): boolean {
    return this.#at > this.#sessions.length;
  }

  /** True if this attempt may have written rows under a client's role. */
  get usedClientRole(): boolean {
    return this.#usedClientRole;
  }

  /** The client's session that wrote the current rows, if the origin has sent it. */
  get session(): OriginSession | undefined {
    return this.#sessions.at(this.#at);
  }

  /** Returns the sink for the next statements, which change rows of this table. */
  writeRows({ info: { access } }: TableStatements, type: RowChange['type']): TableSink {
    const { session } = this;
    if (session === undefined) return this.#pipeline.forTable(access, 'ROW EXCLUSIVE');
    if (this.#settings === undefined) {
      this.#settings = Buffer.from(JSON.stringify(session.settings));
      this.#pipeline.once(SET_SETTINGS, [this.#settings, list(CLIENT_SETTINGS)]);
    }
    const asClient = this.#writer === 'client' && access.hasCode && access.isOfSuperuser && session.role !== null;
    this.#usedClientRole ||= asClient;
    return this.#pipeline.forTable(access, 'ROW EXCLUSIVE', {
      ...session,
      privileges: asClient ? PRIVILEGES[type] : null,
    });
  }

  /**
   * Adds the query that finds and locks the parent row of a foreign key value. If either table can call user-defined
   * code, the query runs as the parent's owner, as in PostgreSQL's own trigger.
   */
  findParent({ table, placed, values }: ForeignKeyCheck, onRows: RowCheck): void {
    const { access } = table.info;
    const { parentAccess } = placed.foreignKey;
    if (!needsOwner(access)) {
      // The query contains the type names of the child table's columns. So lock that table too, and verify that the
      // cached names are still current.
      if (access.types !== '') this.#pipeline.forTable(access, 'ROW SHARE');
      const writer = needsOwner(parentAccess) ? this.#reader : undefined;
      return this.#pipeline.forTable(parentAccess, 'ROW SHARE', writer).prepared(table.parent(placed, values), onRows);
    }
    if (placed.hasGenerated && access.owner !== parentAccess.owner) throw generatedKey(table, placed.foreignKey.name);
    const sink = this.#pipeline.forOwner(parentAccess, 'ROW SHARE', this.#reader);
    if (placed.hasGenerated) sink.once(parentSql(placed, values.map(constant)), [], onRows);
    else sink.prepared(table.parent(placed, values), onRows);
  }

  /** Adds to the pipeline a query that searches the referencing table for a row with the given foreign key values. */
  findChild({ table, placed, values }: ForeignKeyCheck, onRows: RowCheck): void {
    const { access } = table.info;
    if (!needsOwner(access))
      return this.#pipeline.forTable(access, 'ROW SHARE').prepared(table.child(placed, values), onRows);
    const sink = this.#pipeline.forOwner(access, 'ROW SHARE', this.#reader);
    sink.once(table.childSql(placed, values.map(constant)), [], onRows);
  }

  /**
   * The client session whose search path the foreign key queries use. This is the session that wrote the current rows
   * or, at the end of the replay, the last session.
   */
  get #reader(): Writer | undefined {
    const session = this.session ?? this.#sessions.at(-1);
    return session && { ...session, privileges: null };
  }

  lockRows(table: TableStatements, locked: RowLocks): Promise<void> {
    return lockRows(this.#pipeline, table, locked);
  }

  /** Adds to the pipeline the statements that replay one schema statement. catalog/ddl-message.ts generates them. */
  runSchemaStatement(statements: readonly string[]): void {
    for (const sql of statements) this.#pipeline.once(sql);
  }

  /**
   * Adds to the pipeline a statement that the origin sent after DDL, so that the DDL has the same result here. For
   * example, it sets the value that 'now' had on the origin (catalog/sql/ddl/rows.sql).
   */
  runForOrigin(statement: Buffer | null): void {
    this.#pipeline.once(RUN_FOR_ORIGIN, [statement]);
  }

  /** Restores the proxy's settings. */
  resetSettings(): void {
    if (this.#settings === undefined) return;
    this.#pipeline.once(RESET_SETTINGS, [this.#settings]);
    this.#settings = undefined;
  }

  /**
   * Switches to the next client's settings. The message with a client's settings comes after that client's rows, so
   * call this when replay reaches such a message.
   */
  nextSession(): void {
    this.resetSettings();
    this.#at += 1;
  }
}
