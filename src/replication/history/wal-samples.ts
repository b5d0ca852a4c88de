import type { LogIndex, Lsn } from '../../runtime/ids.ts';

/** A position in the WAL to which the history slot can advance. */
export interface Sample {
  /** When the sample was taken, in monotonic milliseconds. */
  readonly at: number;
  /** Every COMMIT PREPARED of a higher index was sent after `position` was read. */
  readonly index: LogIndex;
  readonly position: Lsn;
  /** The next transaction ID at the time of the sample. All transactions then in progress have lower IDs. */
  readonly nextXid: bigint;
}

const MAX_SAMPLES = 1000;
/** The number of newest samples that are never thinned out. The slot advances to these while no node is absent. */
const RECENT = 200;

/**
 * Appends a sample. Beyond the limit, it removes the one that leaves the smallest gap in time and in WAL, so that the
 * others cover the whole history evenly. The oldest sample always stays.
 */
export function addSample(samples: Sample[], newest: Sample): void {
  if (samples.push(newest) <= MAX_SAMPLES) return;
  const time = Math.max(1, newest.at - samples[0].at);
  const wal = Math.max(1, Number(newest.position - samples[0].position));
  const gaps = samples
    .slice(2, -RECENT)
    .map(({ at, position }, i) => (at - samples[i].at) / time + Number(position - samples[i].position) / wal);
  samples.splice(gaps.indexOf(Math.min(...gaps)) + 1, 1);
}
