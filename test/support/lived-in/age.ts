/** Advances the ID counters of a stopped server, to simulate long use within seconds. */
import { execFile } from 'node:child_process';
import { chownSync, existsSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { inSingleUserMode } from '../initdb.ts';

/** The next value of each counter. `xid` includes its epoch. A counter that is not given keeps its value. */
export interface Counters {
  readonly xid?: number;
  readonly multixact?: number;
  readonly oid?: number;
}

/** VACUUM can compare two IDs only if they are less than 2^31 apart. */
const LONGEST_STEP = 2_000_000_000;
const SEGMENT_BYTES = 32 * 8192;
const XIDS_PER_SEGMENT = SEGMENT_BYTES * 4;
const MULTIXACTS_PER_SEGMENT = SEGMENT_BYTES / 4;

/** The PostgreSQL from npm has no pg_resetwal. */
export const canAge = (bin: string): boolean => existsSync(join(bin, 'pg_resetwal'));

/**
 * Advances the counters, and freezes all rows on the way, as autovacuum would have. A frozen row keeps its xmin. The
 * server must have no replication slot and no prepared transaction, which would prevent freezing.
 */
export async function age(bin: string, dataDir: string, target: Counters): Promise<void> {
  const { uid, gid } = statSync(dataDir);
  const valuesOf = async (sql: string): Promise<string[]> => await inSingleUserMode(bin, dataDir, sql);
  const databases = await valuesOf('SELECT datname FROM pg_database');

  async function freeze(): Promise<void> {
    for (const database of databases) await inSingleUserMode(bin, dataDir, 'VACUUM FREEZE', database);
  }

  async function reset(...options: (string | number)[]): Promise<void> {
    await promisify(execFile)(join(bin, 'pg_resetwal'), [...options.map(String), dataDir], { uid, gid, cwd: dataDir });
  }

  /** Creates a zeroed SLRU segment. The server creates a page only when it assigns the first ID on that page. */
  function createSegment(directory: string, number: number): void {
    const file = join(dataDir, directory, Math.floor(number).toString(16).toUpperCase().padStart(4, '0'));
    writeFileSync(file, Buffer.alloc(SEGMENT_BYTES));
    chownSync(file, uid, gid);
  }

  await freeze();
  const counters = 'SELECT pg_snapshot_xmax(pg_current_snapshot()), next_multixact_id FROM pg_control_checkpoint()';
  let [xid, multixact] = (await valuesOf(counters)).map(Number);
  const { xid: lastXid = xid, multixact: lastMultixact = multixact, oid } = target;
  if (lastXid < xid || lastMultixact < multixact) throw new Error(`${dataDir} is older than ${JSON.stringify(target)}`);
  while (xid < lastXid || multixact < lastMultixact) {
    xid = Math.min(xid + LONGEST_STEP, lastXid);
    multixact = Math.min(multixact + LONGEST_STEP, lastMultixact);
    await reset('-e', Math.floor(xid / 2 ** 32), '-x', xid % 2 ** 32, '-m', `${multixact},${multixact}`);
    createSegment('pg_xact', (xid % 2 ** 32) / XIDS_PER_SEGMENT);
    createSegment('pg_multixact/offsets', multixact / MULTIXACTS_PER_SEGMENT);
    await freeze();
  }
  if (oid !== undefined) await reset('-o', oid);
}
