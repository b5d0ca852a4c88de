import { existsSync, readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { WAL_PAGE, WalReader } from '../../replication/row-locks/wal-reader.ts';
import { parseLsn, type Lsn } from '../../runtime/ids.ts';
import { dataOf } from './description.ts';
import { followsAbandonedRecord, UnknownWalFormat } from '../../runtime/postgres-versions.ts';

/** Field offsets in XLogLongPageHeaderData (access/xlog_internal.h), the header at the start of a WAL segment. */
const HEADER = { address: 8, system: 24, segmentSize: 32, length: 40 } as const;
const SEGMENT_NAME = /^[0-9A-F]{24}$/;

/**
 * Reads the WAL from the start of a base backup onward, on the backup's timeline. The segments come from the backup
 * itself and from an optional WAL archive.
 */
export class ArchivedWal {
  readonly start: Lsn;
  readonly #first: string;
  readonly #directories: readonly string[];
  readonly #systemIdentifier: string;

  constructor(backup: string, systemIdentifier: string, archive: string | undefined) {
    const label = join(dataOf(backup), 'backup_label');
    const found = /^START WAL LOCATION: (\S+) \(file (\w{24})\)/.exec(readFileSync(label, 'utf8'));
    if (found === null) throw new Error(`${label} does not contain the start of the backup's WAL`);
    this.start = parseLsn(found[1]);
    this.#first = found[2];
    // Search the archive before pg_wal, as PostgreSQL's recovery does.
    this.#directories = [...(archive === undefined ? [] : [archive]), join(dataOf(backup), 'pg_wal')];
    this.#systemIdentifier = systemIdentifier;
  }

  /** Yields the WAL records in order. Throws on reaching a damaged segment, or a gap before the last segment. */
  *records(): Generator<Buffer> {
    const timeline = this.#first.slice(0, 8);
    const last = this.#directories
      .flatMap((directory) => readdirSync(directory))
      .filter((name) => SEGMENT_NAME.test(name) && name.startsWith(timeline))
      .reduce((a, b) => (a > b ? a : b), this.#first);
    let reader: WalReader | undefined;
    for (let name = this.#first; name <= last;) {
      const segment = this.#read(name);
      const address = segment.readBigUInt64LE(HEADER.address);
      for (let at = 0; at < segment.length; at += WAL_PAGE) {
        const page = segment.subarray(at, at + WAL_PAGE);
        if (reader === undefined || followsAbandonedRecord(page)) reader = new WalReader(address + BigInt(at));
        try {
          yield* reader.push(page);
        } catch (error) {
          const state = error instanceof UnknownWalFormat ? 'damaged, or from an untested PostgreSQL' : 'damaged';
          throw new Error(`WAL segment ${name} is ${state}: ${(error as Error).message}`, { cause: error });
        }
      }
      const size = BigInt(segment.length);
      name = timeline + hex((address + size) >> 32n) + hex(BigInt.asUintN(32, address + size) / size);
    }
  }

  #read(name: string): Buffer {
    const path = this.#directories.map((directory) => join(directory, name)).find((one) => existsSync(one));
    if (path === undefined) throw new Error(`WAL segment ${name} is missing in ${this.#directories[0]}`);
    const segment = readFileSync(path);
    if (segment.length < HEADER.length || segment.readUInt32LE(HEADER.segmentSize) !== segment.length)
      throw new Error(`${path} is not a complete, uncompressed WAL segment`);
    if (segment.readBigInt64LE(HEADER.system).toString() !== this.#systemIdentifier)
      throw new Error(`${path} is from another PostgreSQL server than the backup`);
    return segment;
  }
}

const hex = (value: bigint): string => value.toString(16).toUpperCase().padStart(8, '0');
