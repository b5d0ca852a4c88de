import type pg from 'pg';
import { createCatalog } from '../../../src/catalog/install.ts';
import { checksumRecord } from '../../../src/commit/checksum.ts';
import type { SignatureSecrets } from '../../../src/catalog/signature.ts';
import { formatGid } from '../../../src/commit/gid.ts';
import { ApplySession } from '../../../src/replication/apply/apply-session.ts';
import { replayFactsOf } from '../../../src/sql/schema/replay-facts.ts';
import type { ApplyResult, ApplySessionOptions } from '../../../src/replication/apply/apply-session.ts';
import type { RecordSource } from '../../../src/replication/apply/pieces.ts';
import { ControlClient } from '../../../src/postgres/control-client.ts';
import { Decoder } from '../../../src/replication/decode/decoder.ts';
import { subtransactionsOf } from '../../../src/replication/decode/subtransactions.ts';
import { holdOrigin } from '../../../src/replication/commit/origins.ts';
import { TransactionSpool } from '../../../src/replication/decode/spool.ts';
import type { Gid } from '../../../src/runtime/ids.ts';
import { epoch, nodeId } from '../../../src/runtime/ids.ts';
import type { ConnectionOptions } from '../../../src/postgres/connection.ts';
import { startPostgres } from '../../support/postgres.ts';
import type { TestPostgres } from '../../support/postgres.ts';
import { makeTempDir, removeTempDir } from '../../support/temp-dir.ts';
import { onlySecret } from '../../support/secrets.ts';

export interface PairOptions {
  readonly originBin?: string | undefined;
  readonly targetBin?: string | undefined;
  readonly targetSettings?: Record<string, string>;
  readonly database?: string;
  readonly encoding?: string;
}

const SLOT = 'pgmm_live_test';
const INLINE = 256 * 1024;

/**
 * Two servers without proxies. Transactions are decoded on the origin and replayed on the target, as between two nodes,
 * but without peer links or the commit protocol.
 */
export class ReplicationPair {
  readonly origin: TestPostgres;
  readonly target: TestPostgres;
  readonly bypasses: string[][] = [];
  readonly ddl: Gid[] = [];
  readonly committing: Set<Gid> = new Set();
  readonly secrets: SignatureSecrets = onlySecret('none is held here');
  a!: pg.Client;
  b!: pg.Client;
  /** A second connection to the target, for monitoring and for statements that must run concurrently. */
  control!: ControlClient;
  session!: ApplySession;
  decoder!: Decoder;
  spool!: TransactionSpool;
  readonly #database: string;
  readonly #directory = makeTempDir('replication');
  readonly #decoded = new Map<Gid, RecordSource>();
  readonly #waiting = new Map<Gid, (source: RecordSource) => void>();
  #sequence = 0;

  private constructor(origin: TestPostgres, target: TestPostgres, database: string) {
    this.origin = origin;
    this.target = target;
    this.#database = database;
  }

  static async start(options: PairOptions = {}): Promise<ReplicationPair> {
    const [origin, target] = await Promise.all([
      startPostgres({ bin: options.originBin }),
      startPostgres({ bin: options.targetBin, settings: options.targetSettings ?? {} }),
    ]);
    const pair = new ReplicationPair(origin, target, options.database ?? 'postgres');
    try {
      await pair.#open(options.encoding);
    } catch (error) {
      await pair.stop();
      throw error;
    }
    return pair;
  }

  async #open(encoding: string | undefined): Promise<void> {
    const database = this.#database;
    for (const server of database === 'postgres' ? [] : [this.origin, this.target]) {
      const client = await server.connect();
      const more = encoding === undefined ? '' : ` ENCODING '${encoding}' LOCALE 'C' TEMPLATE template0`;
      await client.query(`CREATE DATABASE ${database}${more}`);
      await client.end();
    }
    this.a = await this.origin.connect({ database });
    this.b = await this.target.connect({ database });
    await createCatalog(this.b);
    this.control = new ControlClient(this.connection(this.target));
    this.control.on('error', () => undefined);
    await this.control.connect();
    const is18 = await this.a.query(`SELECT WHERE current_setting('server_version_num')::int >= 180000`);
    const generated = is18.rowCount === 1 ? 'WITH (publish_generated_columns = stored)' : '';
    await this.a.query(`CREATE PUBLICATION pgmm FOR ALL TABLES ${generated}`);
    await this.a.query(`SELECT pg_create_logical_replication_slot('${SLOT}', 'pgoutput', false, true)`);
    this.spool = await TransactionSpool.open({
      directory: `${this.#directory}/spool`,
      inline: INLINE,
      memory: 64 << 20,
    });
    this.session = await this.openSession('pgmm_apply_0');
    await this.startDecoder();
  }

  connection(server: TestPostgres): ConnectionOptions {
    return {
      host: server.host,
      port: server.port,
      user: 'postgres',
      database: this.#database,
      applicationName: 'pgmm test',
    };
  }

  openSession(origin: string, more: Partial<ApplySessionOptions> = {}): Promise<ApplySession> {
    return ApplySession.connect({ ...this.sessionOptions, ...more }, origin);
  }

  get sessionOptions(): ApplySessionOptions {
    return {
      connection: this.connection(this.target),
      holdOrigin: (connection, name) => holdOrigin(connection, this.control, name),
      statementCache: 100,
      statements: {
        // In these tests a DDL message is not signed, and contains only the SQL text.
        sequences: () => [],
        ddl: (_gid, content) =>
          Promise.resolve({
            statements: ['SET LOCAL search_path = public', ...content.toString('utf8').split(';;')],
            renamed: undefined,
            runsScript: replayFactsOf(content.toString('utf8')).runsScript,
          }),
        nestedDdl: () => {
          throw new Error('no catalog is installed here');
        },
      },
      notifications: { addReplayed: () => undefined },
      onDdl: () => undefined,
      onRoles: () => undefined,
      events: { progress: () => undefined },
    };
  }

  async startDecoder(maxRelations = Infinity): Promise<void> {
    const { spool } = this;
    const decoder: Decoder = new Decoder({
      connection: this.connection(this.origin),
      slot: SLOT,
      publication: 'pgmm',
      statusInterval: 200,
      needsReplacement: (relations) => relations > maxRelations,
      schemaChangedSince: () => false,
      streams: spool,
      secrets: this.secrets,
      positionAfter: () => Promise.resolve(undefined),
      subtransactions: subtransactionsOf({
        ask: async <Row extends pg.QueryResultRow>(sql: string | pg.QueryConfig, values?: unknown[]) => {
          const control = new ControlClient(this.connection(this.origin));
          await control.connect();
          return control.ask<Row>(sql, values).finally(() => control.end());
        },
      }),
      handlers: {
        wants: (gid) => gid.startsWith('pgmm:'),
        mayCommit: (gid) => this.committing.has(gid),
        large: () => undefined,
        changes: (gid, records) => {
          if (spool.append(gid, records)) return true;
          void spool.settled(gid).finally(() => decoder.resume());
          return false;
        },
        decoding: () => undefined,
        ddl: (gid) => this.ddl.push(gid),
        nestedDdl: (gid) => this.ddl.push(gid),
        roles: () => undefined,
        undecodable: () => undefined,
        notStreaming: () => undefined,
        notifies: () => undefined,
        prepared: (gid, checksum) => {
          spool.append(gid, checksumRecord(gid, checksum));
          this.#onPrepared(gid, spool.complete(gid));
        },
        bypass: (_xid, relations) => this.bypasses.push([...relations.values()].sort()),
        closed: () => undefined,
      },
    });
    await decoder.start();
    this.decoder = decoder;
  }

  #onPrepared(gid: Gid, data: Buffer | undefined): void {
    const source: RecordSource =
      data === undefined
        ? { type: 'remote', read: (offset, limit) => this.spool.read(gid, offset, limit) }
        : { type: 'inline', data };
    const waiting = this.#waiting.get(gid);
    this.#waiting.delete(gid);
    if (waiting === undefined) this.#decoded.set(gid, source);
    else waiting(source);
  }

  nextGid(): Gid {
    const sequence = ++this.#sequence;
    return formatGid({ cluster: 'test', node: nodeId(1), epoch: epoch(1), sequence, clock: Date.now() });
  }

  /** Runs the SQL directly on both servers, without replay, to give them the same schema. */
  async both(sql: string): Promise<void> {
    await Promise.all([this.a.query(sql), this.b.query(sql)]);
    this.session.schemaChanged();
  }

  /** Runs the statements on the origin, emits the gid message as a proxy does, and prepares the transaction. */
  async prepare(statements: readonly string[], client = this.a): Promise<Gid> {
    const gid = this.nextGid();
    await client.query('BEGIN');
    for (const sql of statements) await client.query(sql);
    await client.query(`SELECT pg_logical_emit_message(true, 'pgmm:gid', '${gid}')`);
    await client.query(`PREPARE TRANSACTION '${gid}'`);
    return gid;
  }

  decoded(gid: Gid): Promise<RecordSource> {
    const source = this.#decoded.get(gid);
    if (source === undefined) return new Promise((resolve) => this.#waiting.set(gid, resolve));
    this.#decoded.delete(gid);
    return Promise.resolve(source);
  }

  /** Prepares on the origin and replays on the target. */
  async replay(...statements: string[]): Promise<{ gid: Gid; result: ApplyResult }> {
    const gid = await this.prepare(statements);
    const source = await this.decoded(gid);
    return { gid, result: await this.session.apply(gid, source) };
  }

  async commit(gid: Gid): Promise<void> {
    await Promise.all([this.a, this.b].map((client) => client.query(`COMMIT PREPARED '${gid}'`)));
    this.finish(gid);
  }

  /** Rolls the transaction back on each server that has it prepared. */
  async rollback(gid: Gid): Promise<void> {
    for (const client of [this.a, this.b]) {
      const { rowCount } = await client.query('SELECT FROM pg_prepared_xacts WHERE gid = $1', [gid]);
      if (rowCount === 1) await client.query(`ROLLBACK PREPARED '${gid}'`);
    }
    this.finish(gid);
  }

  /** Rolls back all prepared transactions, so that those of a failed test do not block the next test. */
  async clear(): Promise<void> {
    for (const server of [this.origin, this.target]) {
      const client = await server.connect({ database: this.#database });
      const { rows } = await client.query<{ gid: string }>('SELECT gid FROM pg_prepared_xacts');
      for (const { gid } of rows) await client.query(`ROLLBACK PREPARED '${gid}'`);
      await client.end();
    }
  }

  finish(gid: Gid): void {
    this.spool.release(gid);
    this.decoder.finished(gid);
  }

  /** Replays and commits one transaction. Returns the number of replayed rows, or throws the replay's error. */
  async run(...statements: string[]): Promise<number> {
    const { gid, result } = await this.replay(...statements);
    if (result.type === 'prepared') {
      await this.commit(gid);
      return result.rows;
    }
    await this.rollback(gid);
    throw result.error;
  }

  /** The table's rows on both servers, as text and in the same order. */
  async tables(table: string): Promise<[string[], string[]]> {
    const rows = async (client: pg.Client) => {
      await client.query('SET extra_float_digits = 3');
      const { rows } = await client.query<{ row: string }>(
        `SELECT t::text AS row FROM ${table} t ORDER BY t::text COLLATE "C"`,
      );
      return rows.map(({ row }) => row);
    };
    return Promise.all([rows(this.a), rows(this.b)]);
  }

  async stop(): Promise<void> {
    (this.decoder as Decoder | undefined)?.stop();
    (this.session as ApplySession | undefined)?.end();
    await (this.control as ControlClient | undefined)?.end();
    await Promise.all([this.origin.stop(), this.target.stop()]);
    await (this.spool as TransactionSpool | undefined)?.close();
    removeTempDir(this.#directory);
  }
}
