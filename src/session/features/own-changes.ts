import { RESERVED_PREFIX } from '../../postgres/message-prefixes.ts';
import { Message } from '../../replication/pgoutput/messages.ts';
import { Backend, Frontend } from '../../wire/codes.ts';
import { MessageFilter } from '../../wire/message-filter.ts';

/** What a subscriber has asked for: the tables of publications, their changes, or something else. */
type Asked = 'tables' | 'changes' | undefined;

const ASKS_FOR_TABLES = /\bpg_(get_)?publication_tables\b/;
const ASKS_FOR_CHANGES = /^\s*START_REPLICATION\b.*\bLOGICAL\b.*\bpublication_names\b/is;

/** Bytes that are looked at of a Query, and of an answer. */
const QUERY_BYTES = 4096;
const ANSWER_BYTES = 64;

/** Where pgoutput's message begins in XLogData ("Streaming Replication Protocol"), and a DataRow's first column. */
const PAYLOAD = 30;
const FIRST_COLUMN = 7;
const XLOG_DATA = 0x77;
const OWN_SCHEMA = Buffer.from('multimaster\0');
const OWN_SCHEMA_COLUMN = Buffer.from('\0\0\0\x0bmultimaster');
const OWN_PREFIX = Buffer.from(RESERVED_PREFIX);

const has = (bytes: Buffer, at: number, part: Buffer): boolean => bytes.subarray(at, at + part.length).equals(part);

/**
 * Keeps the tables of schema `multimaster` and the proxies' logical messages from one subscriber. A publication FOR ALL
 * TABLES holds them, and PostgreSQL has no way to leave them out; no subscriber has such tables.
 */
export class OwnChanges {
  readonly fromClient = new MessageFilter(QUERY_BYTES, (head) => this.#note(head));
  readonly fromServer = new MessageFilter(ANSWER_BYTES, (head) => !this.#isOwn(head));
  /** One for each ReadyForQuery that is to come; the first one ends the startup. */
  readonly #asked: Asked[] = [undefined];
  readonly #relations = new Set<number>();
  /** Between Stream Start and Stream Stop every change begins with a transaction id. */
  #isStreamed = false;

  #note(head: Buffer): true {
    if (head[0] === Frontend.sync || head[0] === Frontend.functionCall) this.#asked.push(undefined);
    if (head[0] !== Frontend.query) return true;
    const sql = head.toString('latin1', 5);
    this.#asked.push(ASKS_FOR_CHANGES.test(sql) ? 'changes' : ASKS_FOR_TABLES.test(sql) ? 'tables' : undefined);
    return true;
  }

  #isOwn(head: Buffer): boolean {
    const [type] = head;
    if (type === Backend.ready) {
      this.#asked.shift();
      this.#isStreamed = false;
    }
    if (type === Backend.dataRow) return this.#asked[0] === 'tables' && has(head, FIRST_COLUMN, OWN_SCHEMA_COLUMN);
    const isChange = type === Backend.copyData && this.#asked[0] === 'changes' && head[5] === XLOG_DATA;
    return isChange && this.#isOwnChange(head[PAYLOAD], head.subarray(PAYLOAD + (this.#isStreamed ? 5 : 1)));
  }

  #isOwnChange(type: number, body: Buffer): boolean {
    const isOwnRelation = (at: number): boolean => body.length >= at + 4 && this.#relations.has(body.readUInt32BE(at));
    switch (type) {
      case Message.streamStart:
      case Message.streamStop:
        this.#isStreamed = type === Message.streamStart;
        return false;
      case Message.relation:
        if (has(body, 4, OWN_SCHEMA)) this.#relations.add(body.readUInt32BE(0));
        return isOwnRelation(0);
      case Message.insert:
      case Message.update:
      case Message.delete:
        return isOwnRelation(0);
      // Behind the number of relations and the options.
      case Message.truncate:
        return isOwnRelation(5);
      // Behind the flags and the position.
      case Message.message:
        return has(body, 9, OWN_PREFIX);
      default:
        return false;
    }
  }
}
