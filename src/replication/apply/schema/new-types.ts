// Replays the messages that carry the OIDs of new types; see catalog/sql/ddl/new-types.sql.
import { END_PREFIX, TYPE_PREFIX } from '../../../postgres/message-prefixes.ts';
import type { Gid } from '../../../runtime/ids.ts';
import { Message, readLogicalMessage } from '../../pgoutput/messages.ts';

/** The fields of a message that the proxy reads. */
interface SentType {
  readonly kind: string;
  readonly inScript: boolean;
  /** Set if the message is only about the labels of an enum; see catalog/sql/ddl/enum-labels.sql. */
  readonly action?: 'adopt' | 'compare';
}

/** The most bytes of changes that are buffered for one script. Types that the script creates later keep their OIDs. */
const MAX_BUFFERED = 32 * 1024 * 1024;
/** The number of transactions that a session remembers. It is then replaced, which bounds the proxy's memory. */
const MAX_REMEMBERED = 1000;

const read = (content: Buffer): SentType => JSON.parse(content.toString()) as SentType;
const asText = (content: Buffer): string =>
  `multimaster.from_utf8(pg_catalog.decode('${content.toString('hex')}', 'hex'))`;
const call = (name: string, content: Buffer): string =>
  `SELECT multimaster.${name}(${asText(content)}::pg_catalog.jsonb)`;
const setScriptTypes = (value: string): string =>
  `SELECT multimaster.set_sealed('script_types', pg_catalog.now(), ${value})`;

/**
 * Buffers the records that follow CREATE or ALTER EXTENSION, up to the end of that statement. The statement is replayed
 * only then, because its script needs the OIDs that the origin chose while running it.
 */
export class ScriptRecords {
  readonly records: Buffer[] = [];
  /** The contents of the messages about the script's types. */
  readonly types: Buffer[] = [];
  #bytes = 0;

  /** Adds a record, and returns whether the statement must be replayed now. */
  add(bytes: Buffer): boolean {
    const record = Buffer.from(bytes);
    this.records.push(record);
    this.#bytes += record.length;
    if (record[0] === Message.message) {
      const { prefix, content } = readLogicalMessage(record);
      if (prefix === END_PREFIX) return true;
      if (prefix === TYPE_PREFIX && read(content).inScript) this.types.push(content);
    }
    return this.#bytes > MAX_BUFFERED;
  }
}

/**
 * Tracks whether an apply session's type cache may be outdated. PostgreSQL caches a range's functions and a domain's
 * base type until the backend exits. If a replay is rolled back and repeated, in any session, the type gets the same
 * OID, but those objects may not.
 */
export class CachedTypes {
  /** The transactions for which the session has created a range or a domain. */
  readonly transactions = new Set<Gid>();
  #isOutdated = false;

  /** Call this before any session of the pool replays the transaction. */
  beforeReplay(gid: Gid): void {
    this.#isOutdated ||= this.transactions.has(gid);
  }

  get isOutdated(): boolean {
    return this.#isOutdated;
  }

  get needsNewSession(): boolean {
    return this.#isOutdated || this.transactions.size > MAX_REMEMBERED;
  }
}

/** Builds the statements with which one replay gives new types the origin's OIDs. */
export class NewTypes {
  readonly #gid: Gid;
  readonly #cached: CachedTypes;

  constructor(gid: Gid, cached: CachedTypes) {
    this.#gid = gid;
    this.#cached = cached;
  }

  /** Returns the statements to run when the replay reaches a message. */
  atMessage(content: Buffer, isDecided: boolean): string[] {
    const { action, inScript } = read(content);
    if (action === 'adopt') return [call('adopt_label_oids', content)];
    if (action === 'compare') return isDecided ? [] : [call('compare_label_oids', content)];
    return inScript ? [] : [...this.#register(content, isDecided), call('adopt_type_oids', content)];
  }

  /** Extends the statements that run an extension's script. `types` has the messages about the script's types. */
  aroundScript(statements: readonly string[], types: readonly Buffer[], isDecided: boolean): string[] {
    // Latin-1 preserves every byte, and a name in an SQL_ASCII database need not be valid UTF-8.
    const list = Buffer.from(`[${types.map((content) => content.toString('latin1')).join()}]`, 'latin1');
    return [
      ...types.flatMap((content) => this.#register(content, isDecided)),
      setScriptTypes(asText(list)),
      ...statements,
      setScriptTypes(`''`),
    ];
  }

  /** Remembers a type, and returns the check that its OIDs are free. A decided transaction cannot be refused. */
  #register(content: Buffer, isDecided: boolean): string[] {
    const { kind } = read(content);
    if (kind === 'r' || kind === 'd') this.#cached.transactions.add(this.#gid);
    return isDecided ? [] : [call('require_free_type_oids', content)];
  }
}
