import { randomBytes } from 'node:crypto';
import { PUBLICATION } from '../../catalog/install.ts';
import { parseGidList } from '../../commit/gid.ts';
import type { Config } from '../../config/schema.ts';
import { ServerConnection } from '../../postgres/connection.ts';
import { DDL_PREFIX, GID_PREFIX } from '../../postgres/message-prefixes.ts';
import { localServer } from '../../proxy/job-parts.ts';
import { inDatabase } from '../../proxy/operations/own-connection.ts';
import { ReplicationStream } from '../../replication/decode/replication-stream.ts';
import {
  Message,
  readBeginPrepare,
  readLogicalMessage,
  readRelation,
  readTruncate,
  type Relation,
} from '../../replication/pgoutput/messages.ts';
import { readRowChange, type RowChange, type Tuple } from '../../replication/pgoutput/tuples.ts';
import { parseLsn, ZERO_LSN } from '../../runtime/ids.ts';

/** The limits of the description: changes for each transaction of a client, and bytes for each value. */
const MAX_CHANGES = 20;
const MAX_VALUE = 100;
/** The most transactions that a group can have. Its list of members is decoded only after its changes. */
const MAX_MEMBERS = 128;
/** In milliseconds: the limit for reading one database's WAL, and the interval of requests for the position. */
const TIMEOUT = 20_000;
const STATUS_INTERVAL = 100;

const SLOT_AND_END = `SELECT oid, pg_catalog.pg_current_wal_flush_lsn()::pg_catalog.text AS flushed
FROM pg_catalog.pg_database WHERE datname = pg_catalog.current_database()`;

export interface PreparedRows {
  /** The clients' transactions, if the prepared transaction is a group. */
  readonly members: readonly string[];
  readonly lines: readonly string[];
}

/**
 * Describes the changes of prepared transactions, which no query can see. Where they cannot be decoded, the description
 * gives the reason instead, because that must not keep an operator from continuing with the survivor.
 */
export async function readPreparedRows(
  config: Config,
  database: string,
  gids: readonly string[],
): Promise<(readonly [string, PreparedRows])[]> {
  const collector = new RowCollector(new Set(gids));
  const reason = await decode(config, database, collector).then(
    () => 'the history slot has passed them',
    (error: unknown) => (error as Error).message,
  );
  return gids.map((gid) => [
    gid,
    collector.found.get(gid) ?? { members: [], lines: [`could not read its rows: ${reason}`] },
  ]);
}

/** Decodes the WAL up to its current end, through a temporary copy of the history slot. */
async function decode(config: Config, database: string, collector: RowCollector): Promise<void> {
  const { rows } = await inDatabase(config, database, (client) =>
    client.ask<{ oid: number; flushed: string }>(SLOT_AND_END),
  );
  const [{ oid, flushed }] = rows;
  // The slot outlives this function briefly. With the proxy's prefix, `dropOwnSlots` could find it in use, and fail.
  const copy = `force_quorum_${randomBytes(8).toString('hex')}`;
  const connection = { ...localServer(config), database, applicationName: 'pgmm command', replication: true };
  const server = await ServerConnection.connect(connection);
  let stream: ReplicationStream | undefined;
  let timer: NodeJS.Timeout | undefined;
  try {
    await server.query(`SELECT pg_catalog.pg_copy_logical_replication_slot('pgmm_history_${oid}', '${copy}', true)`);
    await new Promise<void>((resolve, reject) => {
      timer = setTimeout(() => reject(new Error('reading the WAL takes too long')), TIMEOUT);
      stream = new ReplicationStream(server, {
        message: (bytes, at, end) => collector.add(bytes.subarray(at, end)),
        keepalive: (position) => {
          if (position >= parseLsn(flushed)) resolve();
        },
        confirmed: () => ZERO_LSN,
        closed: reject,
        requestsReply: true,
      });
      const options = { proto_version: '3', publication_names: PUBLICATION, messages: 'true', two_phase: 'true' };
      stream.start(copy, options, STATUS_INTERVAL).catch(reject);
    });
  } finally {
    clearTimeout(timer);
    stream?.stop();
    server.destroy();
  }
}

/** Describes the wanted transactions among pgoutput's messages. */
class RowCollector {
  readonly found = new Map<string, PreparedRows>();
  readonly #wanted: ReadonlySet<string>;
  readonly #relations = new Map<number, Relation>();
  #gid = '';
  #members: readonly string[] = [];
  #changes: string[] = [];
  #count = 0;

  constructor(wanted: ReadonlySet<string>) {
    this.#wanted = wanted;
  }

  add(message: Buffer): void {
    if (message[0] === Message.relation) {
      const relation = readRelation(message);
      if (relation.schema !== 'multimaster') this.#relations.set(relation.id, relation);
    } else if (message[0] === Message.beginPrepare) this.#gid = readBeginPrepare(message, 0).gid;
    else if (!this.#wanted.has(this.#gid)) return;
    else if (message[0] === Message.prepare) this.#finish();
    else this.#addChange(message);
  }

  #addChange(message: Buffer): void {
    const type = message[0];
    if (type === Message.message) {
      const { prefix, content } = readLogicalMessage(message);
      if (prefix === GID_PREFIX) this.#members = parseGidList(content.toString('latin1')).members ?? [];
      if (prefix === DDL_PREFIX) this.#record(() => 'a schema statement');
    } else if (type === Message.truncate) {
      for (const relation of readTruncate(message).relations.flatMap((id) => this.#relations.get(id) ?? []))
        this.#record(() => `TRUNCATE ${tableName(relation)}`);
    } else if (type === Message.insert || type === Message.update || type === Message.delete) {
      const change = readRowChange(message);
      const relation = this.#relations.get(change.relation);
      if (relation !== undefined) this.#record(() => describeChange(relation, change));
    }
  }

  #record(describe: () => string): void {
    if (++this.#count <= MAX_CHANGES * MAX_MEMBERS) this.#changes.push(describe());
  }

  #finish(): void {
    const members = this.#members;
    const lines = this.#changes.slice(0, MAX_CHANGES * Math.max(1, members.length));
    if (this.#count > lines.length) lines.push(`and ${this.#count - lines.length} more changes`);
    if (members.length > 0) lines.unshift(`a group of ${members.join(' ')}`);
    this.found.set(this.#gid, { members, lines });
    [this.#gid, this.#members, this.#changes, this.#count] = ['', [], [], 0];
  }
}

/** Quotes a name or value unless it is plain, so that a client's data cannot imitate a line of the report. */
const shown = (text: string): string => (/^[\w.-]+$/.test(text) && text !== 'NULL' ? text : JSON.stringify(text));

const tableName = ({ schema, name }: Relation): string => `${shown(schema)}.${shown(name)}`;

function describeChange(relation: Relation, { type, old, oldIsKey, row }: RowChange): string {
  const tuples = [old && describeTuple(relation, old, oldIsKey), row && describeTuple(relation, row, false)];
  return `${type.toUpperCase()} ${tableName(relation)} ${tuples.filter((one) => one !== undefined).join(' to ')}`;
}

function describeTuple({ columns }: Relation, tuple: Tuple, isKey: boolean): string {
  const values = columns.flatMap(({ name, key }, at) => {
    const value = tuple[at];
    if (value === undefined || (isKey && !key)) return [];
    if (value === null) return `${shown(name)}=NULL`;
    return `${shown(name)}=${shown(value.toString('utf8', 0, MAX_VALUE))}${value.length > MAX_VALUE ? '…' : ''}`;
  });
  return `(${values.join(', ')})`;
}
