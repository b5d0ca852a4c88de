import type { StatementTimes } from '../commit/core/types.ts';
import type { SequenceCommit } from '../ports/schema.ts';

/**
 * Returns the machine's monotonic time. Processes share this clock, whereas performance.now() counts from the start of
 * each process. The conversions below read the two clocks in an order that can only make a converted time earlier,
 * never later.
 */

const machineNow = (): number => Number(process.hrtime.bigint()) / 1e6;

/** Converts a reading of performance.now() to machine time, in milliseconds. */
export const toMachineTime = (own: number): number => own + machineNow() - performance.now();

export const toOwnTime = (machine: number): number => machine + performance.now() - machineNow();

export const convertTimes = (times: StatementTimes, convert: (time: number) => number): StatementTimes => ({
  startedAt: convert(times.startedAt),
  schemaChangedAt: times.schemaChangedAt && convert(times.schemaChangedAt),
});

export const convertCommit = (commit: SequenceCommit, convert: (time: number) => number): SequenceCommit => ({
  ...commit,
  since: convert(commit.since),
  cachedSince: convert(commit.cachedSince),
});
