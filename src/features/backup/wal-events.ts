import { unverifiedStatement, type DdlStatement } from '../../catalog/ddl-message.ts';
import { verified } from '../../catalog/signature.ts';
import { parseGidList } from '../../commit/gid.ts';
import { DDL_PREFIX, GROUP_PREFIX, UNPREPARED_PREFIX } from '../../postgres/message-prefixes.ts';
import { readWalRecord } from '../../replication/row-locks/wal-record.ts';
import { lsn, type Lsn } from '../../runtime/ids.ts';
import type { ArchivedWal } from './archived-wal.ts';

/**
 * One COMMIT PREPARED in the WAL. `previous` is the LSN of the preceding record, so a recovery that stops at `previous`
 * leaves the transaction prepared.
 */
export interface WalCommit {
  readonly gid: string;
  readonly previous: Lsn;
  /**
   * True if the record is the plain COMMIT of an unprepared transaction (docs/internals/unprepared.md). A recovery that
   * stops before this record aborts the transaction, whereas a prepared transaction could still be committed.
   */
  readonly isUnprepared?: boolean;
}

export interface WalStatement extends Pick<DdlStatement, 'statement' | 'own'> {
  /** False if none of this node's secrets has signed the statement. */
  readonly isVerified: boolean;
}

/** A committed entry of the decision log, reconstructed from the WAL. */
export interface WalEntry {
  readonly kind: 'entry';
  readonly index: number;
  /** The entry's timestamp, from the clock of the proxy that proposed it. */
  readonly time: Date;
  /** The commit time, from the clock of the server that wrote this WAL. */
  readonly committedAt: Date;
  /**
   * The entry's commit records. There are several for a group that originated on this node, because the origin commits
   * each of the group's transactions separately (docs/internals/groups.md).
   */
  readonly commits: readonly WalCommit[];
  readonly statements: readonly WalStatement[];
}

/** An event in a node's WAL that matters for restoring the node to a log index. */
export type WalEvent =
  | WalEntry
  | { readonly kind: 'point'; readonly index: number; readonly time: Date; readonly name: string }
  /** The end-of-backup record, which follows the record at `previous`. Recovery is consistent from here on. */
  | { readonly kind: 'consistent'; readonly previous: Lsn }
  /** The end of the WAL. If the WAL ends in the middle of a group, `unfinished` lists that group's commits so far. */
  | { readonly kind: 'end'; readonly previous: Lsn; readonly unfinished: readonly WalCommit[] };

/**
 * WAL record types: the resource manager in the high byte, and the operation in the low byte (access/rmgrlist.h,
 * catalog/pg_control.h, access/xact.h).
 */
const RECORD = {
  backupEnd: 0x0050,
  restorePoint: 0x0070,
  commit: 0x0180,
  commitPrepared: 0x01b0,
  message: 0x1500,
} as const;
/** XACT_XINFO_HAS_ORIGIN: the commit record ends with the replication origin's LSN and time, eight bytes each. */
const HAS_ORIGIN = 0x20;
const HAS_DBINFO = 0x1;
const HAS_SUBXACTS = 0x2;
const POSTGRES_EPOCH = Date.UTC(2000, 0, 1);

/** Returns the name under which a restore point is stored in the WAL. PostgreSQL allows 63 bytes. */
export const pointLabel = (name: string, index: number): string => `pgmm ${index} ${name}`;

/**
 * Extracts the committed log entries and the restore points from the WAL. The WAL of any node will do, because the
 * committer stores the log index in each commit record, as the position of the replication origin.
 */
export function* walEvents(wal: ArchivedWal, cluster: string, secrets: readonly string[]): Generator<WalEvent> {
  const entries = new EntryCollector(cluster, secrets);
  let previous = wal.start;
  for (const record of wal.records()) {
    previous = lsn(record.readBigUInt64LE(8));
    switch ((record[17] << 8) | (record[16] & 0xf0)) {
      case RECORD.backupEnd:
        if (readWalRecord(record).data.readBigUInt64LE() === wal.start) yield { kind: 'consistent', previous };
        break;
      case RECORD.restorePoint: {
        const { data } = readWalRecord(record);
        const found = /^pgmm (\d+) (.+)$/.exec(textAt(data, 8));
        if (found !== null) yield { kind: 'point', index: Number(found[1]), name: found[2], time: timeAt(data, 0) };
        break;
      }
      case RECORD.message:
        entries.message(readWalRecord(record).data, record.readUInt32LE(4));
        break;
      case RECORD.commit:
        yield* entries.commitUnprepared(readWalRecord(record).data, record.readUInt32LE(4), previous);
        break;
      case RECORD.commitPrepared:
        yield* entries.commitPrepared(readWalRecord(record).data, previous);
        break;
      default:
    }
  }
  yield { kind: 'end', previous, unfinished: entries.unfinished };
}

/** Assembles the WAL records that belong to one log entry into a `WalEntry`. */
class EntryCollector {
  readonly #gidPrefix: string;
  readonly #secrets: readonly string[];
  /**
   * The next three maps collect the parts of a log entry until its last commit record is read. Each maps a gid:
   * - `#members` to the transaction's commit record
   * - `#groups` to all gids of the transaction's group
   * - `#statements` to the transaction's schema statements
   */
  readonly #members = new Map<string, WalCommit>();
  readonly #groups = new Map<string, readonly string[]>();
  readonly #statements = new Map<string, WalStatement[]>();
  /**
   * The gids of unprepared transactions. A plain COMMIT record has no gid, so such a transaction writes its gid in a
   * logical message. The key is the XID of the transaction or subtransaction that wrote the message.
   */
  readonly #unpreparedGids = new Map<number, string>();

  constructor(cluster: string, secrets: readonly string[]) {
    this.#gidPrefix = `pgmm:${cluster}:`;
    this.#secrets = secrets;
  }

  get unfinished(): readonly WalCommit[] {
    return [...this.#members.values()];
  }

  /** Handles a logical message. `data` is an xl_logical_message (replication/message.h). */
  message(data: Buffer, xid: number): void {
    const prefix = textAt(data, 24);
    const content = data.subarray(24 + Number(data.readBigUInt64LE(8)));
    if (prefix === GROUP_PREFIX) {
      const { members: names = [] } = parseGidList(content.toString());
      for (const name of names) this.#groups.set(name, names);
    } else if (prefix === UNPREPARED_PREFIX) {
      this.#unpreparedGids.set(xid, content.toString('latin1', content.indexOf(' ') + 1, content.indexOf(';')));
    } else if (prefix === DDL_PREFIX) {
      const ddl = unverifiedStatement(content);
      if (ddl === undefined) return;
      const isVerified = this.#secrets.some((secret) => verified(secret, 'ddl', content) !== undefined);
      this.#statements.getOrInsert(ddl.gid, []).push({ ...ddl, isVerified });
    }
  }

  /**
   * Handles a COMMIT PREPARED record. The search for the gid starts at the end of the record, because the fields before
   * the gid differ between PostgreSQL versions.
   */
  *commitPrepared(data: Buffer, previous: Lsn): Generator<WalEvent> {
    const gidAt = data.lastIndexOf(this.#gidPrefix);
    if (gidAt !== -1) yield* this.#commit(data, { gid: textAt(data, gidAt), previous });
  }

  *commitUnprepared(data: Buffer, xid: number, previous: Lsn): Generator<WalEvent> {
    const writer = [xid, ...subtransactions(data)].findLast((one) => this.#unpreparedGids.has(one)) ?? xid;
    const gid = this.#unpreparedGids.get(writer);
    this.#unpreparedGids.delete(writer);
    if (gid !== undefined) yield* this.#commit(data, { gid, previous, isUnprepared: true });
  }

  *#commit(data: Buffer, commit: WalCommit): Generator<WalEvent> {
    if ((data.readUInt32LE(8) & HAS_ORIGIN) === 0) return;
    const { gid } = commit;
    const index = Number(data.readBigUInt64LE(data.length - 16));
    this.#members.set(gid, commit);
    if (index === 0) return;
    const names = this.#groups.get(gid) ?? [gid];
    const commits = names.flatMap((name) => this.#members.get(name) ?? []);
    const statements = this.#statements.get(gid) ?? [];
    for (const name of names) for (const kept of [this.#members, this.#groups, this.#statements]) kept.delete(name);
    yield {
      kind: 'entry',
      index,
      time: timeAt(data, data.length - 8),
      committedAt: timeAt(data, 0),
      commits,
      statements,
    };
  }
}

/** Returns the subtransaction XIDs in a commit record (xl_xact_subxacts). */
function subtransactions(data: Buffer): number[] {
  const parts = data.readUInt32LE(8);
  if ((parts & HAS_SUBXACTS) === 0) return [];
  const at = (parts & HAS_DBINFO) === 0 ? 12 : 20;
  return Array.from({ length: data.readUInt32LE(at) }, (_, i) => data.readUInt32LE(at + 4 + 4 * i));
}

const textAt = (data: Buffer, at: number): string => data.toString('utf8', at, data.indexOf(0, at));
const timeAt = (data: Buffer, at: number): Date => new Date(POSTGRES_EPOCH + Number(data.readBigInt64LE(at) / 1000n));
