import { ON_BEHALF_MARK, PROXY_MARK } from '../../../src/catalog/sql/constants.ts';
import {
  commandComplete,
  errorResponse,
  noticeResponse,
  parameterStatus,
  readyForQuery,
  message as framed,
  textRow,
} from '../../../src/wire/backend-messages.ts';
import { ClientStream } from '../../../src/wire/client-stream.ts';
import { Frontend } from '../../../src/wire/codes.ts';
import type { TransactionStatus } from '../../../src/wire/codes.ts';
import { PgError } from '../../../src/runtime/errors.ts';

/** Removes the proxy's marks, which are empty statements and comments that PostgreSQL ignores. */
const withoutMark = (sql: string): string =>
  sql.startsWith(ON_BEHALF_MARK) ? sql.slice(ON_BEHALF_MARK.length).split('; -- ')[0] : sql.replace(PROXY_MARK, '');

const empty = (type: string): Buffer => message(type);

const message = (type: string, ...parts: readonly Buffer[]): Buffer => framed(type.charCodeAt(0), Buffer.concat(parts));

const field = (text: string): Buffer => Buffer.concat([Buffer.from([0, 0, 0, text.length]), Buffer.from(text)]);

const WRITTEN_OID = 16_400;
/** The text under which a FunctionCall of the probe appears in `executed`. */
const WRITTEN_CALL = 'SELECT multimaster.probe()';

/** NotificationResponse: process 1, channel c, no payload. */
const NOTIFICATION = Buffer.from('A\0\0\0\x0b\0\0\0\x01c\0\0', 'latin1');

/** A row: read_level is local, read_after is empty, and write_lease is on. */
const READ_SETTINGS = Buffer.from('D\0\0\0\x19\0\x03\0\0\0\x05local\0\0\0\0\0\0\0\x02on', 'latin1');

/**
 * A minimal fake of PostgreSQL for session tests. It tracks the transaction status and whether anything was written,
 * and skips to Sync after an error in the extended protocol. Statements are classified by their first word.
 */
export class FakeServer {
  /** Texts in the order of execution. */
  readonly executed: string[] = [];
  /** The row to return for a statement that contains the key. The first match counts. */
  readonly rows = new Map<string, readonly string[]>();
  /** SQLSTATEs with which the next INSERTs fail. */
  readonly failures: string[] = [];
  /** The number of upcoming INSERTs that block until they are cancelled. */
  waits = 0;
  /**
   * The upcoming statements before which the server pauses until `interrupt` or `proceed` is called. An element is a
   * statement's first word, or `Close NAME` for a Close message.
   */
  readonly pauseBefore: string[] = [];
  #pausedText = '';
  #waiting: 'simple' | 'extended' | undefined;
  status: TransactionStatus = 'I';
  #wrote = false;
  #readOnly = true;
  #skipping = false;
  #copying: 'simple' | 'extended' | undefined;
  readonly #statements = new Map<string, string>();
  readonly #portals = new Map<string, string>();
  readonly #stream = new ClientStream();

  greet(): Buffer {
    const key = Buffer.concat([Buffer.from('K'), Buffer.from([0, 0, 0, 12, 0, 0, 0, 1, 0, 0, 0, 2])]);
    const ok = Buffer.from([0x52, 0, 0, 0, 8, 0, 0, 0, 0]);
    return Buffer.concat([ok, parameterStatus('default_transaction_read_only', 'on'), key, readyForQuery('I')]);
  }

  receive(bytes: Buffer): Buffer {
    this.#stream.push(bytes);
    const out: Buffer[] = [];
    while (this.#waiting === undefined && this.#stream.next()) {
      const { type, start, end } = this.#stream;
      out.push(...this.#message(type, this.#stream.bytes.subarray(start + 5, end)));
    }
    return Buffer.concat(out);
  }

  /** Handles a cancel request, and returns the server's output. */
  interrupt(): Buffer {
    const how = this.#waiting;
    this.#waiting = undefined;
    if (how === undefined) return Buffer.alloc(0);
    const out = this.#fail('57014', 'canceling statement due to user request');
    if (how === 'simple') out.push(readyForQuery(this.status));
    else this.#skipping = true;
    return Buffer.concat([...out, this.receive(Buffer.alloc(0))]);
  }

  /** Runs the paused statement, and returns the server's output. */
  proceed(): Buffer {
    const how = this.#waiting;
    this.#waiting = undefined;
    if (how === undefined) throw new Error('nothing is held');
    const out = this.#pausedText.startsWith('Close ') ? [empty('3')] : this.#carryOut(this.#pausedText);
    if (how === 'simple') out.push(readyForQuery(this.status));
    return Buffer.concat([...out, this.receive(Buffer.alloc(0))]);
  }

  #message(type: number, body: Buffer): Buffer[] {
    const strings = body.toString('latin1').split('\0');
    if (this.#copying !== undefined) {
      if (type === Frontend.copyData && strings[0] === 'bad') return this.#failCopy();
      if (type !== Frontend.copyDone) return [];
      const answer = [commandComplete('COPY 1'), ...(this.#copying === 'simple' ? [readyForQuery(this.status)] : [])];
      this.#copying = undefined;
      return answer;
    }
    if (type === Frontend.query) return this.#query(strings[0]);
    if (type === Frontend.sync) {
      this.#skipping = false;
      return [readyForQuery(this.status)];
    }
    if (this.#skipping) return [];
    if (type === Frontend.functionCall && body.readUInt32BE(0) === WRITTEN_OID) return this.#query(WRITTEN_CALL);
    switch (type) {
      case Frontend.parse:
        if (strings[0] !== '' && this.#statements.has(strings[0])) {
          this.#skipping = true;
          return this.#fail('42P05', 'prepared statement already exists');
        }
        this.#statements.set(strings[0], strings[1]);
        return [empty('1')];
      case Frontend.bind:
        this.#portals.set(strings[0], this.#statements.get(strings[1]) ?? 'fail');
        return [empty('2')];
      case Frontend.close:
        if (strings[0].startsWith('S')) this.#statements.delete(strings[0].slice(1));
        return this.#holds(`Close ${strings[0].slice(1)}`) ? [] : [empty('3')];
      case Frontend.describe:
        return [empty('n')];
      case Frontend.execute: {
        const answer = this.#run(this.#portals.get(strings[0]) ?? 'fail');
        if (answer.at(-1)?.[0] === 0x45) this.#skipping = true;
        return answer;
      }
      default:
        return [];
    }
  }

  #failCopy(): Buffer[] {
    const out = this.#fail('22P02', 'invalid input');
    if (this.#copying === 'simple') out.push(readyForQuery(this.status));
    else this.#skipping = true;
    this.#copying = undefined;
    return out;
  }

  #query(text: string): Buffer[] {
    const sql = withoutMark(text);
    const out: Buffer[] = [];
    // A DO block is not split, because its body contains semicolons.
    const statements = sql.startsWith('DO ') ? [sql] : sql.split(';').map((part) => part.trim());
    for (const statement of statements) {
      const answer = this.#run(statement);
      out.push(...answer);
      if (answer.at(-1)?.[0] === 0x45) break;
    }
    if (this.#waiting !== undefined) this.#waiting = 'simple';
    else if (this.#copying !== undefined) this.#copying = 'simple';
    else out.push(readyForQuery(this.status));
    return out;
  }

  #fail(sqlstate: string, message: string): Buffer[] {
    if (this.status === 'T') this.status = 'E';
    return [errorResponse(new PgError(sqlstate, message))];
  }

  #end(tag: string, sql: string): Buffer[] {
    this.status = sql.endsWith('AND CHAIN') ? 'T' : 'I';
    this.#wrote = false;
    this.#readOnly = true;
    return [commandComplete(tag)];
  }

  #run(text: string): Buffer[] {
    const sql = withoutMark(text);
    if (!sql.includes('multimaster.read_level')) this.executed.push(sql.replace(/'pgmm:gid', '[^']*'/, 'gid'));
    return this.#holds(sql) ? [] : this.#carryOut(sql);
  }

  #holds(text: string): boolean {
    if (this.pauseBefore.length === 0 || !text.startsWith(this.pauseBefore[0])) return false;
    this.pauseBefore.shift();
    this.#pausedText = text;
    this.#waiting = 'extended';
    return true;
  }

  #carryOut(sql: string): Buffer[] {
    const word = /^\w*/.exec(sql.toUpperCase())![0];
    if (this.status === 'E' && word !== 'ROLLBACK' && word !== 'COMMIT') return this.#fail('25P02', 'aborted');
    const row = [...this.rows].find(([part]) => sql.includes(part))?.[1];
    if (row !== undefined)
      return [message('D', Buffer.from([0, row.length]), ...row.map(field)), commandComplete(word)];
    switch (word) {
      case 'BEGIN':
        this.status = 'T';
        this.#readOnly = !sql.includes('READ WRITE');
        return [commandComplete('BEGIN')];
      case 'COMMIT':
        return this.#end(this.status === 'E' ? 'ROLLBACK' : 'COMMIT', sql);
      case 'ROLLBACK':
        return sql.includes('TO SAVEPOINT') ? this.#fail('3B001', 'no savepoint') : this.#end('ROLLBACK', sql);
      case 'PREPARE':
        return this.#end('PREPARE TRANSACTION', sql);
      case 'INSERT':
        if (this.#readOnly) return this.#fail('25006', 'read-only');
        if (this.waits > 0) {
          this.waits--;
          this.#waiting = 'extended';
          return this.#extras(sql);
        }
        if (this.failures.length > 0) return [...this.#extras(sql), ...this.#fail(this.failures.shift()!, 'lost')];
        this.#wrote = true;
        return [...this.#extras(sql), commandComplete('INSERT 0 1')];
      case 'COPY':
        this.#wrote = true;
        this.#copying = 'extended';
        return [Buffer.concat([Buffer.from('G'), Buffer.from([0, 0, 0, 7, 0, 0, 0])])];
      case 'SELECT':
        return this.#select(sql);
      case 'DISCARD':
        return [commandComplete(sql)];
      case 'LOCK':
      case 'DECLARE':
      case 'CALL':
      case 'DO':
      case 'LISTEN':
      case 'FETCH':
      case 'SET':
        return [commandComplete(word)];
      default:
        return this.#fail('42601', 'syntax error');
    }
  }

  /** Returns the messages that precede CommandComplete. Keywords in the statement select them. */
  #extras(sql: string): Buffer[] {
    const out: Buffer[] = [];
    if (sql.includes('NOTICE')) out.push(noticeResponse(new PgError('00000', 'heed', { severity: 'NOTICE' })));
    if (sql.includes('REPORT')) out.push(parameterStatus('TimeZone', 'UTC'));
    if (sql.includes('NOTIFIED')) out.push(NOTIFICATION);
    const row = /RETURNING (\d+)/.exec(sql)?.[1];
    if (row !== undefined) out.push(textRow('c', 'x'.repeat(Number(row))).row);
    return out;
  }

  #select(sql: string): Buffer[] {
    if (sql.includes('writes()')) {
      if (this.#readOnly) return [textRow('c', '').description, ...this.#fail('25006', 'read-only')];
      this.#wrote = true;
    }
    if (sql.includes('multimaster.read_level')) return [READ_SETTINGS, commandComplete('SELECT 1')];
    const written = field(this.#wrote ? 'on' : '');
    if (sql === WRITTEN_CALL) return [message('V', written)];
    if (sql.includes('multimaster.probe_with_savepoints('))
      return [message('D', Buffer.from([0, 1]), written), commandComplete('SELECT 1')];
    if (sql.includes('multimaster.probe('))
      return [message('D', Buffer.from([0, 2]), written, field(String(WRITTEN_OID))), commandComplete('SELECT 1')];
    if (!sql.includes('if_assigned')) {
      const { description, row } = textRow('c', 'value');
      // UNARMED simulates a function that turns default_transaction_read_only off.
      const report = sql.includes('UNARMED') ? [parameterStatus('default_transaction_read_only', 'off')] : [];
      return [description, row, commandComplete('SELECT 1'), ...report];
    }
    // Two columns: the message's position or NULL, and synchronous_commit.
    const first = this.#wrote ? Buffer.from([0, 0, 0, 1, 0x31]) : Buffer.from([0xff, 0xff, 0xff, 0xff]);
    return [message('D', Buffer.from([0, 2]), first, field('on')), commandComplete('SELECT 1')];
  }
}
