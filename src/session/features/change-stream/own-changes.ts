import { readDataRowBytes, readSqlState } from '../../../wire/backend-messages.ts';
import { Backend, Frontend, lengthAt } from '../../../wire/codes.ts';
import { MessageFilter, type FilterAction } from '../../../wire/message-filter.ts';
import { queryMessage } from '../../backend/injected.ts';
import { ChangeFilter } from './change-filter.ts';
import { planSql, readStartCommand, withOptions, type StartCommand, type StreamPlan } from './command.ts';
import { readerFor } from './plugins.ts';

/** A request to the server. Its type determines how the reply is filtered, up to the next ReadyForQuery. */
type PendingRequest =
  | { readonly type: 'tables' | 'other' }
  /** The proxy's call of plan_stream(), which is sent before the client's START_REPLICATION. */
  | { readonly type: 'plan'; readonly command: StartCommand; plan: StreamPlan | undefined }
  | { readonly type: 'changes'; readonly filter: ChangeFilter | undefined };

const ASKS_FOR_TABLES = /\bpg_(get_)?publication_tables\b/;

/**
 * How many leading bytes are inspected of each client message (COMMAND_BYTES) and each server message (REPLY_BYTES).
 * For the reply to plan_stream(), the limit is 2 * COMMAND_BYTES.
 */
const COMMAND_BYTES = 1024 * 1024;
const REPLY_BYTES = 110;

const FIRST_COLUMN = 7;
const OWN_SCHEMA_COLUMN = Buffer.from('\0\0\0\x0bmultimaster');
/**
 * The SQLSTATE with which a call of plan_stream() fails in a database outside the cluster. Such a database has no
 * schema `multimaster`.
 */
const UNDEFINED_SCHEMA = '3F000';

/**
 * Hides the tables of schema `multimaster` and the proxies' logical messages from one logical replication client. A
 * publication FOR ALL TABLES includes those tables, and PostgreSQL has no way to exclude them.
 */
export class OwnChanges {
  readonly fromClient = new MessageFilter(
    () => COMMAND_BYTES,
    (head) => this.#onRequest(head),
  );
  readonly fromServer = new MessageFilter(
    () => (this.#pending.at(0)?.type === 'plan' ? 2 * COMMAND_BYTES : REPLY_BYTES),
    (head) => this.#onReply(head),
  );
  /** The pending requests, one for each expected ReadyForQuery. The initial entry is the connection's startup. */
  readonly #pending: PendingRequest[] = [{ type: 'other' }];

  #onRequest(head: Buffer): FilterAction {
    if (head[0] === Frontend.sync || head[0] === Frontend.functionCall) this.#pending.push({ type: 'other' });
    if (head[0] !== Frontend.query) return true;
    const sql = head.toString('latin1', 5, head.length - 1);
    if (head.length <= lengthAt(head, 1) && /^\s*START_REPLICATION/.test(sql))
      throw new Error('START_REPLICATION is too long');
    const command = readStartCommand(sql);
    if (command === undefined) {
      this.#pending.push({ type: ASKS_FOR_TABLES.test(sql) ? 'tables' : 'other' });
      return true;
    }
    this.#pending.push({ type: 'plan', command, plan: undefined });
    return { before: query(planSql(command)), passes: false };
  }

  #onReply(head: Buffer): FilterAction {
    const [type] = head;
    const request = type === Backend.ready ? this.#pending.shift() : this.#pending.at(0);
    switch (request?.type) {
      case 'plan':
        return this.#onPlan(request, head);
      case 'tables':
        return type !== Backend.dataRow || !OWN_SCHEMA_COLUMN.equals(head.subarray(FIRST_COLUMN, FIRST_COLUMN + 15));
      case 'changes':
        return type !== Backend.copyData || (request.filter?.decide(head) ?? true);
      default:
        return true;
    }
  }

  /**
   * Handles the reply to plan_stream(). On success, sends the client's START_REPLICATION with the options that the
   * function has returned. On failure, forwards the error and ReadyForQuery, as if START_REPLICATION had failed.
   */
  #onPlan(request: Extract<PendingRequest, { type: 'plan' }>, message: Buffer): FilterAction {
    const { command, plan } = request;
    switch (message[0]) {
      case Backend.dataRow:
        request.plan = JSON.parse(readDataRowBytes(message)[0]?.toString('latin1') ?? '') as StreamPlan;
        return false;
      case Backend.error:
        if (readSqlState(message) !== UNDEFINED_SCHEMA) return true;
        request.plan = { plugin: null, options: command.options, wants: null };
        return false;
      case Backend.ready: {
        if (plan === undefined) return true;
        const read = readerFor(plan.plugin);
        this.#pending.unshift({ type: 'changes', filter: read && new ChangeFilter(read, plan) });
        this.fromClient.push(query(withOptions(command, plan.options)));
        return false;
      }
      default:
        return message[0] !== Backend.rowDescription && message[0] !== Backend.commandComplete;
    }
  }
}

/** Builds a Query message. Texts are read and written as latin1, which preserves the bytes of any client_encoding. */
const query = (sql: string): Buffer => queryMessage(Buffer.from(sql, 'latin1'));
