import type { ServerConnection } from '../../postgres/connection.ts';
import type { RowChange } from '../pgoutput/tuples.ts';
import type { RowLocks } from '../row-locks/lock-record.ts';
import type { ForeignKeyCheck } from './foreign-key-checks.ts';
import type { RowCheck, StatementPipeline, StatementSink } from './pipeline.ts';
import { lockRows } from './replayed-locks.ts';
import { readSession, type OriginSession } from './session-messages.ts';
import type { Statement, TableStatements } from './statements.ts';

/** The role that inserts and updates rows: the client's, where a session message names one, or always the proxy's. */
export type RowWriter = 'client' | 'proxy';

/**
 * Any role can emit a session message, and this session is a superuser's. So the statement skips settings that only a
 * superuser may change, settings that a module or language may claim when it is loaded, and unknown settings.
 */
const SET_SETTINGS = `
SELECT pg_catalog.set_config(s.key, s.value, true) FROM pg_catalog.json_each_text($1::pg_catalog.json) s
WHERE CASE WHEN s.key OPERATOR(pg_catalog.~) '[.]' THEN
    NOT EXISTS (SELECT FROM pg_catalog.pg_settings p WHERE pg_catalog.lower(p.name) OPERATOR(pg_catalog.=) s.key AND p.context OPERATOR(pg_catalog.<>) 'user')
    AND NOT EXISTS (
      SELECT FROM (SELECT l.lanname FROM pg_catalog.pg_language l UNION ALL SELECT e.extname FROM pg_catalog.pg_extension e) m (name)
      WHERE pg_catalog.starts_with(m.name::pg_catalog.text, pg_catalog.split_part(s.key, '.', 1))
    ) AND s.key OPERATOR(pg_catalog.!~) '^multimaster[.]'
  ELSE s.key OPERATOR(pg_catalog.=) ANY ($2::pg_catalog.text[]) AND pg_catalog.current_setting(s.key, true) IS NOT NULL END`;

/**
 * Values arrive as ISO text with offsets, which PostgreSQL reads alike under any of these settings. lc_monetary,
 * array_nulls and xmloption are not listed, because they change how a value is read.
 */
const CLIENT_SETTINGS = [
  ...['search_path', 'DateStyle', 'IntervalStyle', 'TimeZone', 'bytea_output', 'xmlbinary'],
  ...['lc_numeric', 'lc_time', 'default_text_search_config', 'transform_null_equals', 'application_name'],
];

/** NULL restores the value that the session started with. */
const RESET_SETTINGS = `SELECT pg_catalog.set_config(key, NULL, true) FROM pg_catalog.json_object_keys($1::pg_catalog.json) key WHERE pg_catalog.current_setting(key, true) IS NOT NULL`;

/**
 * Sets the role only if it has the privileges on the table and no row security applies to it. Otherwise the client
 * wrote through another role's function or view, and the proxy's role stays in effect.
 */
const SET_ROLE = `
SELECT pg_catalog.set_config('session_authorization', $1, true), pg_catalog.set_config('role', $2, true)
FROM pg_catalog.pg_class c, pg_catalog.pg_roles r
WHERE c.oid OPERATOR(pg_catalog.=) $3::pg_catalog.regclass AND r.rolname OPERATOR(pg_catalog.=) $2::pg_catalog.text::pg_catalog.name
  AND (r.rolsuper OR r.rolbypassrls OR NOT c.relrowsecurity OR c.relowner OPERATOR(pg_catalog.=) r.oid AND NOT c.relforcerowsecurity)
  AND pg_catalog.has_schema_privilege(r.oid, c.relnamespace, 'USAGE')
  AND (SELECT pg_catalog.bool_and(pg_catalog.has_table_privilege(r.oid, c.oid, p)) FROM pg_catalog.unnest($4::pg_catalog.text[]) p)`;
const RESET_ROLE = 'SET LOCAL SESSION AUTHORIZATION DEFAULT';

/** The privileges that the replay of a change needs. An update has to find its row by its columns. */
const PRIVILEGES = { insert: '{INSERT}', update: '{SELECT,INSERT,UPDATE,DELETE}' };

const RUN_FOR_ORIGIN = 'SELECT multimaster.run_for_origin($1)';

const list = (names: readonly string[]): Buffer => Buffer.from(`{${names.join(',')}}`);

/**
 * Decides under which role and settings the statements of one apply session run. A replay has no other way to send a
 * statement.
 *
 * - INSERT, UPDATE and COPY run under the client's role, if the attempt and the table allow it.
 * - A schema statement starts under the proxy's role, and sets the client's role itself.
 * - DELETE, foreign key checks, row locks and the proxy's own statements run under the proxy's role.
 *
 * Rows are written under the client's settings, because generated columns, CHECK constraints, indexes and domains can
 * depend on them. Those settings stay in effect until `resetSettings` or the next session message.
 */
export class ReplayRole {
  /** Takes the proxy's own statements. */
  readonly asProxy: StatementSink;
  /** Runs the proxy's own catalog queries. The caller settles the pipeline first. */
  readonly catalog: ServerConnection;
  readonly #pipeline: StatementPipeline;
  #sessions: readonly (OriginSession | undefined)[] = [];
  #writer: RowWriter = 'proxy';
  /** The index in `#sessions` of the session that wrote the current rows. */
  #at = 0;
  /** The client's settings as JSON, while they are in effect. */
  #settings: Buffer | undefined;

  constructor(connection: ServerConnection, pipeline: StatementPipeline) {
    this.asProxy = this.#pipeline = pipeline;
    this.catalog = connection;
  }

  /** Starts an attempt. A session message follows the rows that it describes, so the caller reads all in advance. */
  begin(sessionMessages: readonly Buffer[], writer: RowWriter): void {
    this.#sessions = sessionMessages.map(readSession);
    this.#writer = writer;
    this.#at = 0;
    this.#settings = undefined;
  }

  /** True if the replay reached a session message that was not passed to `begin`. */
  get missedSession(): boolean {
    return this.#at > this.#sessions.length;
  }

  /** True if this attempt may write rows under a client's role. */
  get usesClientRole(): boolean {
    return this.#writer === 'client' && this.#sessions.some((session) => typeof session?.role === 'string');
  }

  /** Calls `write`, which adds statements that change rows of this table. */
  writeRows(table: TableStatements, type: RowChange['type'], write: (sink: StatementSink) => void): void {
    const pipeline = this.#pipeline;
    const session = this.#sessions.at(this.#at);
    if (session === undefined) return write(pipeline);
    const { settings, path, role, sessionRole } = session;
    if (this.#settings === undefined) {
      this.#settings = Buffer.from(JSON.stringify({ ...settings, search_path: path }));
      pipeline.once(SET_SETTINGS, [this.#settings, list(CLIENT_SETTINGS)]);
    }
    if (this.#writer === 'proxy' || type === 'delete' || role === null) return write(pipeline);
    const parameters = [sessionRole ?? role, role, table.name, PRIVILEGES[type]].map((text) => Buffer.from(text));
    pipeline.once(SET_ROLE, parameters);
    write(pipeline);
    pipeline.once(RESET_ROLE);
  }

  /** Adds a foreign key query that has to see a row before the row is changed; see ForeignKeyChecks.add. */
  checkBeforeChange(statement: Statement, onRows: RowCheck): void {
    this.#pipeline.prepared(statement, onRows);
  }

  /** Adds the query for the referenced row of a foreign key value. */
  findParent({ table, placed, values }: ForeignKeyCheck, onRows: RowCheck): void {
    this.#pipeline.prepared(table.parent(placed, values), onRows);
  }

  /** Adds the query for a referencing row with a foreign key value. */
  findChild({ table, placed, values }: ForeignKeyCheck, onRows: RowCheck): void {
    this.#pipeline.prepared(table.child(placed, values), onRows);
  }

  lockRows(table: TableStatements, locked: RowLocks): Promise<void> {
    return lockRows(this.#pipeline, table, locked);
  }

  /** Adds a client's schema statement, as catalog/ddl-message.ts expands it. */
  runSchemaStatement(statements: readonly string[]): void {
    for (const sql of statements) this.#pipeline.once(sql);
  }

  /** Adds a statement that the origin sent as a row, to complete a schema statement; see catalog/sql/rows.ts. */
  runForOrigin(statement: Buffer | null): void {
    this.#pipeline.once(RUN_FOR_ORIGIN, [statement]);
  }

  /** Restores the proxy's settings. */
  resetSettings(): void {
    if (this.#settings === undefined) return;
    this.#pipeline.once(RESET_SETTINGS, [this.#settings]);
    this.#settings = undefined;
  }

  /** The replay has reached a session message: the next message describes the rows that follow. */
  nextSession(): void {
    this.resetSettings();
    this.#at += 1;
  }
}
