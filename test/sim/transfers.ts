import { checksumRecord, ChecksumVerifier, EMPTY_CHECKSUM, extendChecksum } from '../../src/commit/checksum.ts';
import { PgError } from '../../src/runtime/errors.ts';
import type { Gid } from '../../src/runtime/ids.ts';
import type { Write } from './locks.ts';
import type { Rng } from './rng.ts';

const FAULTS = ['drop', 'repeat', 'alter', 'truncate'] as const;

function recordOf(write: Write): Buffer {
  const record = Buffer.from(`....${JSON.stringify(write)}`);
  record.writeUInt32BE(record.length - 4);
  return record;
}

/** Damages changes between the decoder and a replay. Returns what the replay gets, or undefined if it refuses them. */
export function damageInTransfer(rng: Rng, gid: Gid, decoded: readonly Write[]): readonly Write[] | undefined {
  const checksum = decoded.reduce((sum, write) => extendChecksum(sum, recordOf(write), 1), EMPTY_CHECKSUM);
  const [fault, at] = [rng.pick(FAULTS), rng.below(decoded.length)];
  const write = decoded[at];
  const arrived = {
    drop: decoded.toSpliced(at, 1),
    repeat: decoded.toSpliced(at, 0, write),
    alter: decoded.with(at, { ...write, value: `?${write.value.slice(1)}` }),
    truncate: decoded.slice(0, at),
  }[fault];
  const verifier = new ChecksumVerifier({ gid, members: undefined, isRequired: true });
  try {
    for (const one of arrived) verifier.push(recordOf(one));
    if (fault !== 'truncate') verifier.push(checksumRecord(gid, checksum));
    verifier.finish();
    return arrived;
  } catch (error) {
    if (error instanceof PgError) return undefined;
    throw error;
  }
}
