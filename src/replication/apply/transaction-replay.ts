import { isUtf8 } from 'node:buffer';
import { statedOrdinal } from '../../catalog/ddl-message.ts';
import { CRON_JOBS } from '../../catalog/sql/extensions.ts';
import {
  CHECKED_PREFIX,
  DDL_PREFIX,
  DIGEST_PREFIX,
  END_PREFIX,
  GENERATED_PREFIX,
  GID_PREFIX,
  MAY_SKIP_PREFIX,
  NAMES_PREFIX,
  NOTIFY_PREFIX,
  ROWS_PREFIX,
  SEQUENCES_PREFIX,
  SESSION_PREFIX,
  UNCHECKED_PREFIX,
} from '../../postgres/message-prefixes.ts';
import { PgError } from '../../runtime/errors.ts';
import { Message, readLogicalMessage, readRelationId, readTruncate, type Relation } from '../pgoutput/messages.ts';
import { readRowChange, type RowChange } from '../pgoutput/tuples.ts';
import { ExtensionScripts } from './extension-scripts.ts';
import { FilledViews } from './filled-views.ts';
import { ForeignKeyChecks } from './foreign-key-checks.ts';
import { decodeLocks, LOCKS_RECORD, type Locks, type RowLocks } from '../row-locks/lock-record.ts';
import { ParentLookups } from './parent-lookups.ts';
import { PLAN_BY_KEY, PLAN_FREELY } from './planning.ts';
import type { TakeRun } from './record-reader.ts';
import { Refill } from './refill.ts';
import { lockedRelation, lockTable } from './replayed-locks.ts';
import { mayChangeRoles } from '../decode/role-statements.ts';
import { LARGE_OBJECT_RECORD, STATEMENT_RECORD } from '../decode/transaction-records.ts';
import type { ReplayRole } from './role.ts';
import type { Manner, ReplayContext, ReplayedDdl } from './replay-context.ts';
import { RowChanges } from './row-changes.ts';
import { SchemaNames } from './schema-names.ts';
import { SentRows } from './sent-rows.ts';
import { hasInvalidName, notUtf8 } from './sql-ascii.ts';
import { tableName, TableStatements, type Statement } from './statements.ts';
import { loadTableInfo } from './table-info.ts';
import { truncate } from './truncate.ts';

const CHECK_NAMES = `SELECT multimaster.check_names(multimaster.from_utf8($1::pg_catalog.bytea)::pg_catalog.jsonb)`;
const REFUSE_BESIDE_DETACH = 'SELECT multimaster.refuse_beside_detach()';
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
  /** A row without its parent does not count against the transaction. */
  #takesOrphans: boolean;
  readonly #tables = new Map<number, TableStatements>();
  readonly #relations = new Map<number, { readonly relation: Relation; readonly key: string }>();
  readonly #checks = new ForeignKeyChecks();
  readonly #parents: ParentLookups;
  readonly #schemas = new SchemaNames();
  readonly #scripts: ExtensionScripts;
  readonly #sent = new SentRows();
  readonly #views: FilledViews;
  readonly #refill: Refill;
  #nextOrdinal = 0;
  #deferred = false;
  #changesCronJobs = false;
  /** The origin's digest of the objects that it has changed. */
  #digest: Buffer | undefined;
  rows = 0;
  /** The number of records that it has taken, of all types. */
  records = 0;
  /** It runs schema statements, whose tables only it can see until it commits. */
  changesSchema = false;

  constructor(context: ReplayContext, manner: Manner) {
    const { careful, large, isDecided } = manner;
    this.#context = context;
    this.#role = context.role;
    this.#scripts = new ExtensionScripts(context.role.catalog);
    this.#views = new FilledViews(context.role.asProxy);
    this.#refill = new Refill(context.role.asProxy);
    this.changes = new RowChanges(context, manner, this.#checks, () => this.#beforeLookup());
    this.#parents = new ParentLookups(this.#checks, context.role, context.pipeline, () => this.#settled());
    this.#careful = careful;
    this.#large = large;
    this.#isDecided = isDecided;
    this.#takesOrphans = isDecided;
  }

  /** Adds a record. A promise means that the caller has to wait for it before the next one. */
  record(bytes: Buffer): Promise<void> | undefined {
    this.records += 1;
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

  /** Inserts that go on with the last record's COPY, and have no parents to look for. */
  readonly takeRun: TakeRun = (bytes, at) => {
    if (this.changes.bulk === undefined || bytes[at + 4] !== Message.insert || at + 9 > bytes.length) return at;
    if (!this.changes.deletes.isEmpty) return at;
    const id = readRelationId(bytes, at + 4);
    const table = this.#tables.get(id);
    if (table === undefined || table.foreignKeys.length > 0 || table.info.isView || this.#scripts.running) return at;
    this.changes.deletes.beforeInsert(table);
    const { rows, end } = this.changes.bulk.addRun(table, bytes, at);
    this.rows += rows;
    this.records += rows;
    return end;
  };

  /** Before everything else. `isOpen`: a stand-in has begun the transaction, so BEGIN would log a warning. */
  begin(isOpen: boolean): void {
    const { cache } = this.#context;
    if (cache.isTentative === true) cache.statements.clear();
    cache.isTentative = false;
    this.#context.waived.begin();
    if (!isOpen) this.#role.asProxy.prepared(BEGIN);
  }

  #onRelation(bytes: Buffer): Promise<void> | undefined {
    if (this.#sent.bringsStatements(bytes)) return undefined;
    const key = this.#sent.key(bytes);
    const known = this.#context.cache.statements.get(key);
    const id = bytes.readUInt32BE(1);
    const relation = known?.relation ?? this.#sent.read(bytes);
    if (known === undefined && hasInvalidName(relation, bytes)) throw notUtf8(`a name in table ${tableName(relation)}`);
    this.#relations.set(id, { relation, key });
    // It may be gone again.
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
    if (info.uncheckedConstraint !== null) throw uncheckedConstraint(relation, info.uncheckedConstraint);
    // Rows that a schema statement has rewritten had their keys before, with or without parents.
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

  /** What was one statement at the origin comes row by row: keys may be there twice in between. */
  #use(id: number, table: TableStatements): void {
    this.#tables.set(id, table);
    this.#changesCronJobs ||= table.name === CRON_JOBS;
    if (!table.info.deferrable || this.#deferred) return;
    this.#deferred = true;
    this.#role.asProxy.once(DEFER);
  }

  /**
   * TRUNCATE and ALTER TABLE are refused while checks are pending that the origin has long made. A check that fails
   * stays pending: the origin may have deferred it as well.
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
    return this.#scripts.make(relation);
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
    // After DDL a table that it didn't touch is not described again, but has to be looked up again.
    if (table === undefined) return this.#load(id).then(() => this.#onRow(record));
    this.rows += 1;
    if (table.info.isView) this.#openView(table.name);
    if (table.foreignKeys.length > 0) this.#checks.add(table, readRowChange(record));
    const moving = this.changes.add({ table, record });
    return moving === undefined ? this.#afterRow() : moving.then(() => this.#afterRow());
  }

  /** It belongs to the schema statement before it. Each comes as a row that is removed at once. */
  #runForOrigin({ type, row }: RowChange): void {
    if (type !== 'insert') return;
    this.changes.flush();
    this.#views.close();
    this.#checkDeferred();
    this.#role.resetSettings();
    this.changes.identity.close();
    this.#context.waived.close();
    this.#role.runForOrigin(row?.[0] ?? null);
    this.#context.rolesChanged();
  }

  #openView(name: string): void {
    if (!this.#views.has(name)) this.changes.flush();
    this.#views.open(name);
  }

  readonly #onParent = (rows: number): void => {
    if (rows === 0) this.changes.doubt ??= 'a parent row is missing';
  };

  #afterRow(): Promise<void> | undefined {
    if (this.#checks.areMany) return this.#checkOnTheWay();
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
    this.#checks.emptied(names);
    if (this.#refill.isOpen) return;
    const tables = names.map((name) => ({ name, only: `ONLY ${name}` }));
    if (tables.length > 0)
      this.#role.asProxy.once(truncate(tables, { restartIdentity, cascade, ignoresReferences: true }));
  }

  #endRefill(): void {
    this.changes.flush();
    this.#checkDeferred();
    this.#role.resetSettings();
    this.#refill.end();
  }

  /**
   * What the origin had locked without changing it, so that nobody here can have what excludes it. Renaming a schema
   * takes nothing of its tables, and the origin calls them by the names that others know.
   */
  async #lock({ tables, rows }: Locks): Promise<void> {
    const role = this.#role;
    role.resetSettings();
    this.#context.waived.openDomains();
    for (const { schema, table, mode } of tables)
      role.asProxy.once(lockTable(tableName({ schema: this.#schemas.now(schema), name: table }), mode));
    for (const locked of rows) await role.lockRows(await this.#lockedTable(locked), locked);
  }

  async #lockedTable(locked: RowLocks): Promise<TableStatements> {
    const { schema: before, table, columns, byKey } = locked;
    const { cache } = this.#context;
    const schema = this.#schemas.now(before);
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
    if (prefix === DIGEST_PREFIX) this.#digest = asBytea(content);
    if (prefix === GID_PREFIX) this.changes.deletes.endTransaction();
    if (prefix === GID_PREFIX || prefix === DIGEST_PREFIX) return undefined;
    // A trigger may notify between any two rows, which then would be replayed one by one.
    if (prefix !== NOTIFY_PREFIX) this.changes.flush();
    if (prefix === ROWS_PREFIX) {
      this.#sent.message(content);
      return undefined;
    }
    if (prefix === DDL_PREFIX) {
      this.#views.close();
      this.#checkDeferred();
      return this.#runDdl(content);
    }
    if (prefix === SEQUENCES_PREFIX) for (const sql of this.#context.sequences(content)) this.#role.asProxy.once(sql);
    if (prefix === SESSION_PREFIX) this.#role.nextSession();
    if (prefix === NOTIFY_PREFIX) this.#context.notifies(content);
    if (prefix === UNCHECKED_PREFIX) this.#checks.drop();
    if (prefix === MAY_SKIP_PREFIX) this.#takesOrphans = true;
    if (prefix === CHECKED_PREFIX) this.#checks.confirm();
    // Only the end of a script matters, here and to readers of this node's WAL.
    if (prefix === END_PREFIX && !this.#scripts.end()) return undefined;
    this.#repeat(prefix, content);
    if (prefix === NAMES_PREFIX) this.#role.asProxy.once(CHECK_NAMES, [asBytea(content)]);
    if (prefix === GENERATED_PREFIX) this.#role.asProxy.once(COMPARE_CHECKSUMS, [asBytea(content)]);
    return undefined;
  }

  /** As bytes, which no encoding of a database changes: a schema statement is signed. */
  #repeat(prefix: string, content: Buffer): void {
    this.#role.asProxy.once(EMIT_BYTES, [Buffer.from(prefix), asBytea(content)]);
  }

  #runDdl(content: Buffer): Promise<void> {
    // Never one that came already: a statement that is copied into another place has too low a number for it.
    const ordinal = Math.max(statedOrdinal(content) ?? 0, this.#nextOrdinal);
    this.#nextOrdinal = ordinal + 1;
    return this.#runStatement(this.#context.ddl(content, ordinal), content);
  }

  async #runNestedDdl(body: Buffer): Promise<void> {
    if (!this.#isDecided && !isUtf8(body)) throw notUtf8('a schema statement');
    const ddl = this.#context.nestedDdl(body, this.#nextOrdinal++);
    await this.#runStatement(ddl, ddl.message);
  }

  async #runStatement({ statements, renamed, runsScript }: ReplayedDdl, content: Buffer): Promise<void> {
    this.changesSchema = true;
    const { pipeline, cache } = this.#context;
    const role = this.#role;
    // By the names and keys that the tables had.
    if (this.#checks.size > 0) await this.#checkOnTheWay();
    role.resetSettings();
    this.changes.identity.close();
    this.#context.waived.close();
    role.asProxy.once(PLAN_FREELY);
    // The message precedes the statement's changes in this node's WAL too, for nodes that catch up from it.
    this.#repeat(DDL_PREFIX, content);
    role.runSchemaStatement(statements);
    if (!this.#isDecided) role.asProxy.once(REFUSE_BESIDE_DETACH);
    role.asProxy.once(PLAN_BY_KEY);
    if (renamed !== undefined) this.#schemas.rename(renamed);
    this.#scripts.end();
    if (runsScript) this.#scripts.begin();
    await this.#settled();
    cache.statements.clear();
    cache.isTentative = true;
    this.#tables.clear();
    pipeline.forget();
    if (this.#checks.size > 0) await this.#checks.lookAgain(role.catalog, () => String(++cache.lookups));
    this.#context.schemaChanged();
    if (mayChangeRoles(content)) this.#context.rolesChanged();
  }

  /** Everything is in: the last checks, and the message that says in the WAL what the transaction is called. */
  async finish(names: string): Promise<void> {
    if (this.#refill.isOpen) this.#endRefill();
    this.changes.flush();
    this.#views.close();
    this.changes.identity.close();
    this.#sent.finish();
    const { role, waived } = this.#context;
    role.resetSettings();
    if (this.#careful || this.#large) {
      await this.#settled();
      if (this.changes.doubt !== undefined) return;
      const missing = await this.#parents.missing();
      if (!this.#takesOrphans) await this.#parents.refuseOrphans(missing);
    } else {
      await this.#parents.send(this.#onParent);
    }
    waived.close();
    if (this.#changesCronJobs) role.asProxy.once(RELOAD_CRON_JOBS);
    if (this.#digest !== undefined && !this.#isDecided) role.asProxy.once(COMPARE_DIGEST, [this.#digest]);
    role.asProxy.prepared({ key: 'emit', sql: EMIT, parameters: [Buffer.from(GID_PREFIX), Buffer.from(names)] });
    // ROLLBACK follows, and statements that were left in the pipeline would run outside the transaction.
    if (this.changes.doubt !== undefined) await this.#settled();
  }

  /** Parents that are there already need not be remembered; the others may yet come. */
  async #checkOnTheWay(): Promise<void> {
    this.changes.bulk?.flush();
    this.#checks.keepOnly(await this.#parents.missing());
  }

  /** True if a table's definition differs from the cached one. The replay's locks now prevent further changes. */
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

/** This node's data is not what the origin's was: an operator has to know. */
export function divergence(what: string): PgError {
  return new PgError('XX001', `could not replay a transaction: ${what}`, {
    detail: 'The data of this node differs from that of the node where the transaction ran.',
    hint: 'Compare the nodes with "pgmm verify".',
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
