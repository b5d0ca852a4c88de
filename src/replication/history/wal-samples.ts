import type { LogIndex, Lsn } from '../../runtime/ids.ts';

/** A position in the WAL to which the history slot can advance. */
export interface Sample {
  /** When the sample was taken, in monotonic milliseconds. */
  readonly at: number;
  /** Every log entry after this index has its commit record after `position` in the WAL. */
  readonly index: LogIndex;
  readonly position: Lsn;
  /** The next transaction ID at the time of the sample. All transactions then in progress have lower IDs. */
  readonly nextXid: bigint;
}

const MAX_SAMPLES = 1000;
/**
 * The number of newest samples that `addSample` never removes. When no node is absent, the history slot advances to the
 * positions of these recent samples.
 */
const RECENT = 200;

/**
 * Appends a sample. If there are then more than MAX_SAMPLES, removes the sample whose neighbors are closest together in
 * time and in WAL, so that the rest cover the whole history evenly. The oldest sample always stays.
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
