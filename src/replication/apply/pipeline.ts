import type { LRUCache } from 'lru-cache';
import type { PgError } from '../../runtime/errors.ts';
import { lruCache } from '../../runtime/lru.ts';
import { readDataRow } from '../../wire/backend-messages.ts';
import { Backend } from '../../wire/codes.ts';
import type { ServerConnection } from '../../postgres/connection.ts';
import { FrontendWriter } from '../../wire/frontend.ts';
import type { Statement } from './rows/statements.ts';

/** Called with the number of rows that the statement changed or returned. */
export type RowCheck = (rows: number) => void;

/** Called with the first value that the statement returned. */
interface ValueCheck {
  readonly onValue: (value: string) => void;
}

/** The methods of a pipeline that add statements. */
export type StatementSink = Pick<StatementPipeline, 'prepared' | 'once'>;

/** The buffer is sent when it reaches this many bytes, so that the server can work while more statements are added. */
const CHUNK = 128 * 1024;
/** The maximum number of requests in flight. */
const MAX_REQUESTS = 3;

/**
 * Pipelines statements on one connection, in as few socket writes as possible. Each statement is prepared once per
 * session. A _request_ is a batch of statements up to a Sync. After an error, the server skips the rest of that
 * request. `settle` returns the first error.
 */
export class StatementPipeline {
  readonly #connection: ServerConnection;
  readonly #writer = new FrontendWriter(64 * 1024);
  /** Names of prepared statements by their key. Removing an entry closes its statement. */
  readonly #prepared: LRUCache<string, string>;
  #nextName = 0;
  /**
   * The keys of the statements prepared since the last `settle`. After an error, the server may have skipped their
   * Parse.
   */
  #unconfirmed: string[] = [];
  /**
   * The names that `nameOf` has returned since the last call of `value`. These statements must stay prepared, because
   * the SQL of the next `value` call may EXECUTE them. If the cache evicts one earlier, its name goes to `#evicted`,
   * and it is closed only after that call.
   */
  readonly #named = new Set<string>();
  readonly #evicted: string[] = [];
  #checks: (RowCheck | ValueCheck | undefined)[] = [];
  #error: PgError | undefined;
  #outstanding = 0;
  #wake: (() => void) | undefined;

  /** `limit` is the number of statements that stay prepared. */
  constructor(connection: ServerConnection, limit: number) {
    this.#connection = connection;
    this.#prepared = lruCache<string>(Math.max(limit, 1), (name, _key, reason) => {
      if (reason === 'evict' && this.#named.has(name)) this.#evicted.push(name);
      else this.#writer.closeStatement(name);
    });
  }

  get error(): PgError | undefined {
    return this.#error;
  }

  /** The number of buffered bytes that have not been sent. */
  get length(): number {
    return this.#writer.length;
  }

  /** Whether the caller should wait for `room` before it adds more. */
  get full(): boolean {
    return this.#outstanding >= MAX_REQUESTS;
  }

  /** Adds a statement, which is prepared on first use and cached under its key. */
  prepared(statement: Statement, check?: RowCheck): void {
    const { key } = statement;
    this.#writer.bind(this.#prepared.get(key) ?? this.#prepare(key, statement.sql), statement.parameters).execute();
    this.#add(check);
  }

  /**
   * Adds a statement as `prepared` does, and passes the single value that it returns to `onValue`. The statement may
   * use EXECUTE to run other statements, by the names that `nameOf` has returned.
   */
  value(statement: Statement, onValue: (value: string) => void): void {
    this.#writer
      .bind(
        this.nameOf(statement.key, () => statement.sql),
        statement.parameters,
      )
      .execute();
    for (const name of this.#evicted.splice(0)) this.#writer.closeStatement(name);
    this.#named.clear();
    this.#add({ onValue });
  }

  /** Prepares a statement without running it. The name is valid until the next call of `value` or `forget`. */
  nameOf(key: string, sql: () => string): string {
    const name = this.#prepared.get(key) ?? this.#prepare(key, sql());
    this.#named.add(name);
    return name;
  }

  #prepare(key: string, sql: string): string {
    const name = `s${this.#nextName++}`;
    this.#prepared.set(key, name);
    this.#unconfirmed.push(key);
    this.#writer.parse(name, sql);
    return name;
  }

  /** Adds an unnamed statement, which is not cached. */
  once(sql: string, parameters: readonly (Buffer | null)[] = [], check?: RowCheck): void {
    this.#writer.run(sql, parameters);
    this.#add(check);
  }

  #add(check: RowCheck | ValueCheck | undefined): void {
    this.#checks.push(check);
    if (this.#writer.length >= CHUNK) this.send();
  }

  /** Sends COPY FROM STDIN together with all of its data. */
  copy(sql: string, data: Buffer): void {
    this.send();
    this.#checks.push(undefined);
    this.#writer.query(sql).copyData(data).copyDone();
    this.#request();
  }

  /** Sends the buffered statements, followed by Sync. */
  send(): void {
    if (this.#writer.length === 0) return;
    this.#writer.sync();
    this.#request();
  }

  #request(): void {
    const checks = this.#checks;
    this.#checks = [];
    this.#outstanding += 1;
    let at = 0;
    this.#connection.request(this.#writer.takeParts(), {
      message: (type, bytes, start, end) => {
        const check = checks[at];
        if (type === Backend.dataRow && typeof check === 'object')
          check.onValue(readDataRow(bytes.subarray(start, end))[0] ?? '');
        if (type !== Backend.commandComplete) return;
        at += 1;
        if (typeof check === 'function') check(rowsOfTag(bytes, end));
      },
      done: (error) => {
        this.#outstanding -= 1;
        this.#error ??= error;
        this.#wake?.();
      },
    });
  }

  /** Waits until the pipeline is no longer full. */
  async room(): Promise<void> {
    while (this.full) await this.#nextReply();
  }

  /** Sends the buffered statements and waits for all results. Returns the first error, if any, and clears it. */
  async settle(): Promise<PgError | undefined> {
    this.send();
    while (this.#outstanding > 0) await this.#nextReply();
    const error = this.#error;
    this.#error = undefined;
    // The server skips every Parse after an error, so discard all statements that were prepared since the last
    // `settle`. Closing a statement that does not exist is harmless.
    if (error !== undefined) for (const key of this.#unconfirmed) this.#prepared.delete(key);
    this.#unconfirmed = [];
    return error;
  }

  #nextReply(): Promise<void> {
    return new Promise((resolve) => {
      this.#wake = () => {
        this.#wake = undefined;
        resolve();
      };
    });
  }

  /** Closes all prepared statements. Call this when table definitions have changed. */
  forget(): void {
    this.#prepared.clear();
  }
}

/** Returns the row count of a command tag such as "UPDATE 0" or "SELECT 12". The tag ends with a zero byte. */
function rowsOfTag(bytes: Buffer, end: number): number {
  return Number(bytes.toString('latin1', bytes.lastIndexOf(0x20, end - 2) + 1, end - 1));
}
