import { isUtf8 } from 'node:buffer';
import { unverifiedOrdinal } from '../../catalog/ddl-message.ts';
import { CRON_JOBS } from '../../catalog/sql/constants.ts';
import { CHECKSUM_RECORD } from '../../commit/checksum.ts';
import {
  ANALYZED_PREFIX,
  CHECKED_PREFIX,
  CORRECTION_PREFIX,
  DDL_PREFIX,
  DIGEST_PREFIX,
  EFFECTS_PREFIX,
  END_PREFIX,
  GENERATED_PREFIX,
  GID_PREFIX,
  MAY_SKIP_PREFIX,
  NAMES_PREFIX,
  NOTIFY_PREFIX,
  ROWS_PREFIX,
  SEQUENCES_PREFIX,
  SESSION_PREFIX,
  TYPE_PREFIX,
  UNCHECKED_PREFIX,
} from '../../postgres/message-prefixes.ts';
import { PgError } from '../../runtime/errors.ts';
import { Message, readLogicalMessage, readRelationId, readTruncate, type Relation } from '../pgoutput/messages.ts';
import { readRowChange, type RowChange } from '../pgoutput/tuples.ts';
import { ExtensionScripts } from './schema/extension-scripts.ts';
import { FilledViews } from './schema/filled-views.ts';
import { ForeignKeyChecks } from './foreign-keys/foreign-key-checks.ts';
import { decodeLocks, LOCKS_RECORD, type Locks, type RowLocks } from '../row-locks/lock-record.ts';
import { ScriptRecords } from './schema/new-types.ts';
import { ParentLookups } from './foreign-keys/parent-lookups.ts';
import { PLAN_BY_KEY, PLAN_FREELY } from './planning.ts';
import type { TakeRun } from './record-reader.ts';
import { Refill } from './schema/refill.ts';
import { lockedRelation, lockTable } from './locks/replayed-locks.ts';
import { mayRename } from '../decode/object-names.ts';
import { mayChangeRoles } from '../decode/role-statements.ts';
import { LARGE_OBJECT_RECORD, STATEMENT_RECORD } from '../decode/transaction-records.ts';
import type { ReplayRole } from './roles/role.ts';
import { arePlain } from './roles/plain-tables.ts';
import type { ReplayMode, ReplayContext, ReplayedDdl } from './replay-context.ts';
import { copyToWal, ReplayedNotifications } from './replayed-notifications.ts';
import { RowChanges } from './rows/row-changes.ts';
import { requireSameColumns } from './rows/same-columns.ts';
import { SchemaNames } from './schema/schema-names.ts';
import { SentRows } from './rows/sent-rows.ts';
import { hasInvalidName, notUtf8 } from './sql-ascii.ts';
import { showsNoEffect, StatementEffects } from './schema/statement-effects.ts';
import { tableName, TableStatements, type Statement } from './rows/statements.ts';
import { loadTableInfo } from './rows/table-info.ts';
import { truncate } from './rows/truncate.ts';

const CHECK_NAMES = `SELECT multimaster.check_names(multimaster.from_utf8($1::pg_catalog.bytea)::pg_catalog.jsonb)`;
const REFUSE_BESIDE_JOBS = 'SELECT multimaster.refuse_beside_detach(), multimaster.refuse_beside_cleanup()';
const RELOAD_CRON_JOBS = 'SELECT multimaster.reload_cron_jobs()';
const COMPARE_DIGEST = 'SELECT multimaster.compare_digest($1)';
const COMPARE_CHECKSUMS = 'SELECT multimaster.compare_checksums($1)';

const BEGIN: Statement = { key: 'begin', sql: 'BEGIN', parameters: [] };
const EMIT = 'SELECT pg_catalog.pg_logical_emit_message(true, $1, $2::pg_catalog.text)';

const DEFER = 'SET CONSTRAINTS ALL DEFERRED';
const CHECK_DEFERRED = `DO $$ BEGIN
  SET CONSTRAINTS ALL IMMEDIATE;
EXCEPTION WHEN unique_violation OR exclusion_violation THEN
END $$`;

const UNDEFINED_TABLE = '42P01';

const EMIT_BYTES = 'SELECT pg_catalog.pg_logical_emit_message(true, $1, $2::pg_catalog.bytea)';

const CHANGE_LARGE_OBJECT = {
  key: 'large object',
  sql: 'SELECT multimaster.replay_large_object($1::pg_catalog.jsonb, $2::pg_catalog.bytea)',
};

interface PendingStatement {
  readonly ddl: ReplayedDdl;
  readonly content: Buffer;
}

interface PendingScript extends PendingStatement {
  readonly following: ScriptRecords;
}

/**
 * Replays the records of one transaction on the apply session's connection, in order, between BEGIN and PREPARE.
 */
export class TransactionReplay {
  readonly changes: RowChanges;
  readonly #context: ReplayContext;
  readonly #role: ReplayRole;
  readonly #careful: boolean;
  readonly #large: boolean;
  readonly #isDecided: boolean;
  /** True if a missing parent row does not fail the replay. */
  #allowsOrphans: boolean;
  readonly #tables = new Map<number, TableStatements>();
  readonly #relations = new Map<number, { readonly relation: Relation; readonly key: string }>();
  readonly #checks = new ForeignKeyChecks();
  readonly #parents: ParentLookups;
  readonly #schemas = new SchemaNames();
  readonly #scripts: ExtensionScripts;
  readonly #sent = new SentRows();
  readonly #notifications = new ReplayedNotifications();
  readonly #views: FilledViews;
  readonly #refill: Refill;
  readonly #effects: StatementEffects;
  /** A statement that is skipped if the next record shows that it did nothing on the origin. */
  #skippable: PendingStatement | undefined;
  /** A statement that runs an extension's script, while the records that follow it are being buffered. */
  #pendingScript: PendingScript | undefined;
  #nextOrdinal = 0;
  /** True from a schema statement until the message that marks the end of its changes. */
  #isInStatement = false;
  #deferred = false;
  #changesCronJobs = false;
  /** The origin's digest of the schema objects that the transaction has changed. */
  #digest: Buffer | undefined;
  rows = 0;
  /** The number of records of all types that were replayed so far. */
  records = 0;
  /** True if the transaction has run a schema statement, whose effects no other session sees before the commit. */
  changesSchema = false;

  constructor(context: ReplayContext, replayMode: ReplayMode) {
    const { careful, large, isDecided } = replayMode;
    this.#context = context;
    this.#role = context.role;
    this.#scripts = new ExtensionScripts(context.role.catalog);
    this.#views = new FilledViews(context.role.asProxy);
    this.#refill = new Refill(context.role, this.#views);
    this.#effects = new StatementEffects(context.role.catalog, isDecided);
    this.changes = new RowChanges(context, replayMode, this.#checks, () => this.#beforeLookup());
    this.#parents = new ParentLookups(this.#checks, context.role, context.pipeline, () => this.#settled());
    this.#careful = careful;
    this.#large = large;
    this.#isDecided = isDecided;
    this.#allowsOrphans = isDecided;
  }

  /** Replays one record. If this returns a promise, the caller must await it before passing the next record. */
  record(bytes: Buffer): Promise<void> | undefined {
    this.records += 1;
    return this.#replay(bytes);
  }

  #replay(bytes: Buffer): Promise<void> | undefined {
    if (this.#skippable !== undefined) return this.#runOrSkip(this.#skippable, bytes);
    const pending = this.#pendingScript;
    if (pending !== undefined) return pending.following.add(bytes) ? this.#runScript(pending) : undefined;
    if (this.#refill.isEndedBy(bytes)) this.#endRefill();
    switch (bytes[0]) {
      case Message.relation:
        return this.#onRelation(bytes);
      case Message.insert:
      case Message.update:
      case Message.delete:
        return this.#scripts.running ? this.#onScriptRow(bytes) : this.#onRow(bytes);
      case Message.truncate:
        this.changes.flush();
        this.#checkDeferred();
        return this.#truncate(bytes);
      case Message.message:
        return this.#onMessage(bytes);
      case CHECKSUM_RECORD:
        this.#notifications.endTransaction();
        return undefined;
      case STATEMENT_RECORD:
        this.changes.flush();
        this.#checkDeferred();
        return this.#runNestedDdl(bytes.subarray(1));
      case LARGE_OBJECT_RECORD:
        this.changes.flush();
        return this.#changeLargeObject(bytes);
      case LOCKS_RECORD:
        this.changes.flush();
        return this.#lock(decodeLocks(bytes));
      default:
        return undefined;
    }
  }

  /** Adds consecutive INSERT records directly to their table's open COPY batch, if they need no foreign key checks. */
  readonly takeRun: TakeRun = (bytes, at) => {
    if (this.changes.bulk === undefined || bytes[at + 4] !== Message.insert || at + 9 > bytes.length) return at;
    if (!this.changes.deletes.isEmpty || (this.#pendingScript ?? this.#skippable) !== undefined) return at;
    const id = readRelationId(bytes, at + 4);
    const table = this.#tables.get(id);
    if (table === undefined || table.foreignKeys.length > 0 || table.info.isView || this.#scripts.running) return at;
    this.changes.deletes.beforeInsert(table);
    const { rows, end } = this.changes.bulk.addRun(table, bytes, at);
    this.rows += rows;
    this.records += rows;
    return end;
  };

  /** Starts the replay. If a stand-in has already begun the transaction (`isOpen`), omits BEGIN to avoid a warning. */
  begin(isOpen: boolean): void {
    const { cache } = this.#context;
    if (cache.isTentative === true) cache.statements.clear();
    cache.isTentative = false;
    this.#context.waived.begin();
    if (!isOpen) this.#role.asProxy.prepared(BEGIN);
  }

  /** Whether the replay may have needed the client's settings. Wait for the pipeline first. */
  async needsSession(): Promise<boolean> {
    return this.changesSchema || !(await arePlain(this.#role.catalog, [...this.#tables.values()]));
  }

  /** Returns the local table for a relation of the origin, if the replay has looked it up. */
  tableOf(id: number): TableStatements | undefined {
    return this.#tables.get(id);
  }

  /**
   * Writes the batched rows and checks their foreign keys, in the middle of the replay. A delayed DELETE stays, because
   * the next record may show that its row has moved.
   */
  async completeBatches(): Promise<void> {
    this.changes.bulk?.flush();
    if (this.#checks.isWorthChecking) await this.#checkPendingKeys();
    await this.#settled();
  }

  #onRelation(bytes: Buffer): Promise<void> | undefined {
    if (this.#sent.isStatementTable(bytes)) return undefined;
    const key = this.#sent.key(bytes);
    const known = this.#context.cache.statements.get(key);
    const id = bytes.readUInt32BE(1);
    const relation = known?.relation ?? this.#sent.read(bytes);
    if (known === undefined && hasInvalidName(relation, bytes)) throw notUtf8(`a name in table ${tableName(relation)}`);
    this.#relations.set(id, { relation, key });
    // During an extension's script, postpone looking up the table. It may not exist here, because the script may have
    // created and then dropped it.
    if (this.#scripts.running) return undefined;
    if (known === undefined) return this.#load(id);
    this.#use(id, known);
    return undefined;
  }

  async #load(id: number): Promise<void> {
    const described = this.#relations.get(id);
    if (described === undefined) throw new Error(`relation ${id} was not described`);
    const { relation, key } = described;
    const { cache } = this.#context;
    await this.#beforeLookup();
    const columns = relation.columns.map(({ name }) => name);
    const info = await loadTableInfo(this.#role.catalog, relation, columns).catch((error: unknown) => {
      if ((error as PgError).sqlstate !== UNDEFINED_TABLE) throw error;
    });
    if (info === undefined) {
      this.#sent.awaits({ ...relation, id });
      return;
    }
    // An event trigger can write a table before the statement adds a column to it. Here the statement has already run.
    if (!this.#isInStatement) requireSameColumns(relation, info);
    if (info.uncheckedConstraint !== null) throw uncheckedConstraint(relation, info.uncheckedConstraint);
    // Rows that a schema statement has rewritten keep their old foreign key values, so their parents are not checked.
    const foreignKeys = this.#sent.isRewritten(key) ? [] : info.foreignKeys;
    const table = new TableStatements(relation, { ...info, foreignKeys }, String(++cache.lookups));
    cache.statements.set(key, table);
    this.#use(id, table);
  }

  #beforeLookup(): Promise<void> {
    this.changes.bulk?.flush();
    this.#views.close();
    this.#role.resetSettings();
    return this.#settled();
  }

  /**
   * Registers a table for this transaction, and defers constraints if the table has deferrable keys. Replay turns one
   * statement of the origin into many row changes, and duplicate keys may exist until the last of them.
   */
  #use(id: number, table: TableStatements): void {
    this.#tables.set(id, table);
    this.#changesCronJobs ||= table.name === CRON_JOBS;
    if (!table.info.deferrable || this.#deferred) return;
    this.#deferred = true;
    this.#role.asProxy.once(DEFER);
  }

  /**
   * Runs the deferred constraint checks now, because PostgreSQL refuses TRUNCATE and ALTER TABLE while checks are
   * pending. A violation is not yet an error, and its check stays pending: the origin may have deferred that check too,
   * and removed the violation later.
   */
  #checkDeferred(): void {
    if (!this.#deferred) return;
    this.#role.asProxy.once(CHECK_DEFERRED);
    this.#role.asProxy.once(DEFER);
  }

  async #onScriptRow(record: Buffer): Promise<void> {
    const id = readRelationId(record, 0);
    if (this.#sent.isStatement(id) || !(await this.#isOfScript(this.#described(id)))) await this.#onRow(record);
  }

  async #isOfScript(relation: Relation): Promise<boolean> {
    if (!this.#scripts.running) return false;
    this.changes.flush();
    await this.#settled();
    return this.#scripts.writesTable(relation);
  }

  #described(id: number): Relation {
    const described = this.#relations.get(id);
    if (described === undefined) throw new Error(`relation ${id} was not described`);
    return described.relation;
  }

  #onRow(record: Buffer): Promise<void> | undefined {
    const id = readRelationId(record, 0);
    if (this.#sent.isStatement(id)) {
      this.#runForOrigin(readRowChange(record));
      return undefined;
    }
    if (this.#sent.isAwaited(id)) return undefined;
    const table = this.#tables.get(id);
    // DDL clears the table cache, but pgoutput repeats the RELATION message only for tables that the DDL changed.
    if (table === undefined) return this.#load(id).then(() => this.#onRow(record));
    this.rows += 1;
    if (table.info.isView) this.#openView(table.name);
    if (table.foreignKeys.length > 0) this.#checks.add(table, readRowChange(record));
    const moving = this.changes.add({ table, record });
    return moving === undefined ? this.#afterRow() : moving.then(() => this.#afterRow());
  }

  /**
   * Runs an extra statement that the origin has generated for the preceding DDL. To send the statement, the origin
   * inserts a row with its text into multimaster.replayed_statement, and deletes that row at once.
   */
  #runForOrigin({ type, row }: RowChange): void {
    if (type !== 'insert') return;
    this.changes.flush();
    this.#views.close();
    this.#checkDeferred();
    this.#role.resetSettings();
    this.changes.identity.close();
    this.#context.waived.close();
    const statement = row?.[0] ?? null;
    this.#role.runForOrigin(statement);
    if (statement !== null && mayRename(statement)) this.#context.schemaChanged(true);
    this.#context.rolesChanged();
  }

  #openView(name: string): void {
    if (!this.#views.has(name)) this.changes.flush();
    this.#views.open(name);
  }

  readonly #onParent = (rows: number): void => {
    if (rows === 0) this.changes.rowCountMismatch ??= 'a parent row is missing';
  };

  #afterRow(): Promise<void> | undefined {
    if (this.#checks.isFull) return this.#checkPendingKeys();
    return this.#context.pipeline.full ? this.#context.pipeline.room() : undefined;
  }

  async #truncate(bytes: Buffer): Promise<void> {
    const { relations, cascade, restartIdentity } = readTruncate(bytes);
    this.changes.identity.close();
    const names: string[] = [];
    for (const id of relations) {
      const relation = this.#described(id);
      if (await this.#isOfScript(relation)) continue;
      if (!this.#tables.has(id)) await this.#load(id);
      const isView = this.#tables.get(id)?.info.isView === true;
      if (isView) this.#views.open(tableName(relation));
      names.push(tableName(relation));
      if (!this.#sent.isRewritten(this.#relations.get(id)?.key ?? '')) continue;
      this.#refill.begin(id, tableName(relation), isView);
      await this.#settled();
    }
    this.#checks.onTruncate(names);
    if (this.#refill.isHidden) return;
    const tables = names.map((name) => ({ name, only: `ONLY ${name}` }));
    if (tables.length > 0)
      this.#role.asProxy.once(truncate(tables, { restartIdentity, cascade, ignoresReferences: true }));
  }

  #endRefill(): void {
    this.changes.flush();
    this.#checkDeferred();
    this.#refill.end();
  }

  /**
   * Takes the locks that the origin holds on tables and unchanged rows, so that no local transaction can hold a
   * conflicting lock.
   *
   * If the transaction has renamed a schema, the origin's list still has the old name, which is mapped to the new one
   * here. That schema's tables need their locks like any others, because renaming a schema does not lock them.
   */
  async #lock({ tables, rows }: Locks): Promise<void> {
    const role = this.#role;
    role.resetSettings();
    this.#context.waived.openDomains();
    for (const { schema, table, mode } of tables)
      role.asProxy.once(lockTable(tableName({ schema: this.#schemas.currentName(schema), name: table }), mode));
    for (const locked of rows) await role.lockRows(await this.#lockedTable(locked), locked);
  }

  async #lockedTable(locked: RowLocks): Promise<TableStatements> {
    const { schema: before, table, columns, byKey } = locked;
    const { cache } = this.#context;
    const schema = this.#schemas.currentName(before);
    const key = `locks ${JSON.stringify([schema, table, byKey, columns])}`;
    const known = cache.statements.get(key);
    if (known !== undefined) return known;
    await this.#settled();
    const info = await loadTableInfo(this.#role.catalog, { schema, name: table }, null);
    const statements = new TableStatements(lockedRelation(schema, locked), info, String(++cache.lookups));
    cache.statements.set(key, statements);
    return statements;
  }

  #changeLargeObject(record: Buffer): Promise<void> | undefined {
    const { pipeline } = this.#context;
    const end = record.indexOf(0);
    const content = Buffer.from(`\\x${record.toString('hex', end + 1)}`);
    this.#role.asProxy.prepared({ ...CHANGE_LARGE_OBJECT, parameters: [record.subarray(1, end), content] });
    return pipeline.full ? pipeline.room() : undefined;
  }

  #onMessage(bytes: Buffer): Promise<void> | undefined {
    const { prefix, content } = readLogicalMessage(bytes);
    // A proxy before SINCE_0_11 passes these on, if its node has returned from a later version.
    if (prefix === CORRECTION_PREFIX) return undefined;
    if (prefix === DIGEST_PREFIX) this.#digest = asBytea(content);
    if (prefix === GID_PREFIX) {
      this.changes.deletes.endTransaction();
      this.#notifications.setGid(content);
    }
    if (prefix === NOTIFY_PREFIX) this.#notifications.add(content);
    // These messages do not flush the batches. A trigger may notify after every row, which would defeat batching.
    if (prefix === GID_PREFIX || prefix === DIGEST_PREFIX || prefix === NOTIFY_PREFIX) return undefined;
    this.changes.flush();
    if (prefix === ROWS_PREFIX) {
      this.#sent.message(content);
      return undefined;
    }
    if (prefix === DDL_PREFIX) {
      this.#checkDeferred();
      return this.#runDdl(content);
    }
    if (prefix === SEQUENCES_PREFIX) for (const sql of this.#context.sequences(content)) this.#role.asProxy.once(sql);
    if (prefix === SESSION_PREFIX) this.#role.nextSession();
    if (prefix === UNCHECKED_PREFIX) this.#checks.dropUnconfirmed();
    if (prefix === MAY_SKIP_PREFIX) this.#allowsOrphans = true;
    if (prefix === END_PREFIX) this.#isInStatement = false;
    if (prefix === CHECKED_PREFIX) this.#checks.confirm();
    // This message marks the end of a schema statement's changes. Unless the statement ran an extension's script, no
    // reader needs the message, so it is not copied to this node's WAL.
    if (prefix === END_PREFIX && !this.#scripts.end()) return undefined;
    this.#emitMessage(prefix, content);
    if (prefix === EFFECTS_PREFIX) this.#effects.compare(content);
    if (prefix === NAMES_PREFIX) this.#role.asProxy.once(CHECK_NAMES, [asBytea(content)]);
    if (prefix === TYPE_PREFIX)
      for (const sql of this.#context.types.atMessage(content, this.#isDecided)) this.#role.asProxy.once(sql);
    if (prefix === GENERATED_PREFIX) this.#role.asProxy.once(COMPARE_CHECKSUMS, [asBytea(content)]);
    if (prefix === ANALYZED_PREFIX) this.#queueAnalysis(content);
    return undefined;
  }

  /** The tables are analyzed after the commit, which therefore does not wait for that. */
  #queueAnalysis(content: Buffer): void {
    this.#role.asProxy.once('SELECT multimaster.queue_analysis($1)', [asBytea(content)]);
    this.#context.analyzed();
  }

  /**
   * Copies a logical message to this node's WAL. The content is passed as bytea, because an encoding conversion would
   * invalidate its signature.
   */
  #emitMessage(prefix: string, content: Buffer): void {
    this.#role.asProxy.once(EMIT_BYTES, [Buffer.from(prefix), asBytea(content)]);
  }

  async #runDdl(content: Buffer): Promise<void> {
    // A DDL message's signature covers the message's ordinal within the transaction. Each message is verified with a
    // higher ordinal than the previous one, so a copy of an earlier message fails verification.
    const ordinal = Math.max(unverifiedOrdinal(content) ?? 0, this.#nextOrdinal);
    this.#nextOrdinal = ordinal + 1;
    const ddl = await this.#context.ddl(content, ordinal);
    if (ddl.isSkippable === true) this.#skippable = { ddl, content: Buffer.from(content) };
    else await this.#onStatement(ddl, content);
  }

  async #runOrSkip({ ddl, content }: PendingStatement, next?: Buffer): Promise<void> {
    this.#skippable = undefined;
    const isSkipped = next !== undefined && showsNoEffect(next, this.#nextOrdinal - 1);
    await this.#onStatement(isSkipped ? { ...ddl, statements: [], runsScript: false } : ddl, content);
    if (next !== undefined) await this.#replay(next);
  }

  async #runNestedDdl(body: Buffer): Promise<void> {
    if (!this.#isDecided && !isUtf8(body)) throw notUtf8('a schema statement');
    const ddl = await this.#context.nestedDdl(body, this.#nextOrdinal++);
    await this.#onStatement(ddl, ddl.message);
  }

  async #onStatement(ddl: ReplayedDdl, content: Buffer): Promise<void> {
    if (ddl.runsScript) this.#pendingScript = { ddl, content: Buffer.from(content), following: new ScriptRecords() };
    else await this.#runStatement(ddl, content);
  }

  async #runScript({ ddl, content, following }: PendingScript): Promise<void> {
    this.#pendingScript = undefined;
    const statements = this.#context.types.aroundScript(ddl.statements, following.types, this.#isDecided);
    await this.#runStatement({ ...ddl, statements }, content);
    for (const record of following.records) await this.#replay(record);
  }

  async #runStatement(
    { statements, renamed, runsScript, recordsEffects }: ReplayedDdl,
    content: Buffer,
  ): Promise<void> {
    this.changesSchema = true;
    this.#isInStatement = true;
    const { pipeline, cache } = this.#context;
    const role = this.#role;
    this.#views.close();
    // Check pending foreign keys now, before the statement can change the tables' names and keys.
    if (this.#checks.size > 0) await this.#checkPendingKeys();
    role.resetSettings();
    this.changes.identity.close();
    this.#context.waived.close();
    role.asProxy.once(PLAN_FREELY);
    // Write the DDL message to the WAL before the statement's changes, for nodes that catch up from this node.
    this.#emitMessage(DDL_PREFIX, content);
    if (!runsScript) this.changes.extraRows.open();
    role.runSchemaStatement(statements);
    this.changes.extraRows.close('schema statement');
    if (!this.#isDecided) role.asProxy.once(REFUSE_BESIDE_JOBS);
    role.asProxy.once(PLAN_BY_KEY);
    if (renamed !== undefined) this.#schemas.rename(renamed);
    this.#scripts.end();
    if (runsScript) this.#scripts.begin();
    await this.#settled();
    if (recordsEffects === true) await this.#effects.collect(this.#nextOrdinal - 1);
    cache.statements.clear();
    cache.isTentative = true;
    this.#tables.clear();
    pipeline.forget();
    if (this.#checks.size > 0) await this.#checks.reload(role.catalog, () => String(++cache.lookups));
    this.#context.schemaChanged(mayRename(content));
    if (mayChangeRoles(content)) this.#context.rolesChanged();
  }

  /**
   * Completes the replay after the last record. Checks foreign keys and the schema digest, and writes the transaction's
   * gids (`names`) to the WAL in a logical message.
   */
  async finish(names: string): Promise<void> {
    while ((this.#skippable ?? this.#pendingScript) !== undefined) {
      if (this.#skippable !== undefined) await this.#runOrSkip(this.#skippable);
      if (this.#pendingScript !== undefined) await this.#runScript(this.#pendingScript);
    }
    if (this.#refill.isOpen) this.#endRefill();
    this.changes.flush();
    this.#views.close();
    this.changes.identity.close();
    this.#sent.finish();
    const { role, waived } = this.#context;
    role.resetSettings();
    if (this.#careful || this.#large) {
      await this.#settled();
      if (this.changes.rowCountMismatch !== undefined) return;
      const missing = await this.#parents.missing();
      if (!this.#allowsOrphans) await this.#parents.refuseOrphans(missing);
    } else {
      await this.#parents.send(this.#onParent);
    }
    waived.close();
    if (this.#changesCronJobs) role.asProxy.once(RELOAD_CRON_JOBS);
    if (this.#digest !== undefined && !this.#isDecided) role.asProxy.once(COMPARE_DIGEST, [this.#digest]);
    const notifications = this.#notifications.finish(names);
    if (notifications.length > 0) await this.#notify(notifications);
    role.asProxy.prepared({ key: 'emit', sql: EMIT, parameters: [Buffer.from(GID_PREFIX), Buffer.from(names)] });
    // After a mismatch, the caller sends ROLLBACK. Drain the pipeline first, or its remaining statements would run
    // outside the transaction.
    if (this.changes.rowCountMismatch !== undefined) await this.#settled();
  }

  async #notify(transactions: readonly Set<string>[]): Promise<void> {
    const { pipeline, notifies } = this.#context;
    notifies(transactions);
    for (const statement of copyToWal(transactions)) {
      this.#role.asProxy.prepared(statement);
      if (pipeline.full) await pipeline.room();
    }
  }

  /**
   * Checks the foreign key values collected so far. A value without a parent stays pending, because the transaction may
   * insert the parent later.
   */
  async #checkPendingKeys(): Promise<void> {
    this.changes.bulk?.flush();
    this.#checks.keepOnly(await this.#parents.missing());
  }

  /**
   * True if the definition of a table that the replay has used differs from the cached one. The result stays valid,
   * because the replay has locked those tables by now.
   */
  async tablesChanged(): Promise<boolean> {
    for (const { info, relation } of this.#tables.values()) {
      const now = await loadTableInfo(this.#role.catalog, relation, info.access.columns);
      if (now.text !== info.text) return true;
    }
    return false;
  }

  /** Waits for everything sent so far. Throws the first error. */
  async #settled(): Promise<void> {
    const error = await this.#context.pipeline.settle();
    if (error !== undefined) throw error;
  }
}

const asBytea = (content: Buffer): Buffer => Buffer.from(`\\x${content.toString('hex')}`);

/** The origin recognizes this text, also from older proxies, and names the nodes (cluster/error-reports.ts). */
export const DATA_DIFFERS = 'The data of this node differs from that of the node where the transaction ran.';

/** Builds the error which reports that this node's data differs from the origin's. */
export function divergence(what: string): PgError {
  return new PgError('XX001', `could not replay a transaction: ${what}`, {
    detail: DATA_DIFFERS,
    hint: 'Run "pgmm verify", which shows the differing rows on all nodes.',
  });
}

function uncheckedConstraint(relation: Relation, constraint: string): PgError {
  return new PgError(
    '0A000',
    `deferrable constraint "${constraint}" of table "${relation.name}" is not checked on replay`,
    {
      hint: `Enable its trigger always (ALTER TABLE … ENABLE ALWAYS TRIGGER), or make it NOT DEFERRABLE.`,
    },
  );
}
