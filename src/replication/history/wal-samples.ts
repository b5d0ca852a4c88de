import type { LogIndex, Lsn } from '../../runtime/ids.ts';

/** A position in the WAL to which the history slot can advance. */
export interface Sample {
  /** When the sample was taken, in monotonic milliseconds. */
  readonly at: number;
  /** A log index such that the commits of all later entries come after `position` in the WAL. */
  readonly index: LogIndex;
  readonly position: Lsn;
  /** The next transaction ID at the time of the sample. All transactions then in progress have lower IDs. */
  readonly nextXid: bigint;
}

const MAX_SAMPLES = 1000;
/** This many of the newest samples are always kept, because the slot advances to them while no node is absent. */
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
