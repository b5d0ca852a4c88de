import type { BusyDatabase } from '../support/lived-in/busy-database.ts';
import { foreignKeys } from './workloads/foreign-key.ts';
import { batches, documents, migrations } from './workloads/large.ts';
import { listAppend } from './workloads/list-append.ts';
import { monotonic } from './workloads/monotonic.ts';
import { bank, counters, uniqueRace, writeSkew } from './workloads/small.ts';
import type { WorkloadKind } from './workloads/workload.ts';

const SMALL = [
  listAppend('local'),
  listAppend('strict'),
  bank,
  writeSkew(true),
  counters,
  monotonic,
  uniqueRace,
  foreignKeys,
];

/** Combines all workloads, with large transactions being rare. `pauseMs` is the mean pause of the small workloads. */
export const mixedApplication = (busy: BusyDatabase, pauseMs: number): WorkloadKind[] => [
  ...SMALL.map((kind) => ({ ...kind, pauseMs })),
  ...[documents((node) => busy.burst(node)), batches, migrations].map((kind) => ({ ...kind, pauseMs: 30 * pauseMs })),
];

/** The SQLSTATEs of conflicts, and of the key violations that the workloads provoke. */
const WITHOUT_FAULTS = /^(40001|40P01|23503|23505|23001)$/;
const OF_FAULTS = /^(connection: .*|08...|57P0[123]|40000|55P03)$/;

/** Returns the SQLSTATEs in `failures` that neither the workloads nor the faults explain. */
export const unexplained = (failures: Readonly<Record<string, number>>, hasFaults: boolean): string[] =>
  Object.keys(failures).filter((code) => !WITHOUT_FAULTS.test(code) && !(hasFaults && OF_FAULTS.test(code)));
