import { readdirSync } from 'node:fs';

export const ALL_FILES: readonly string[] = readdirSync('test', { recursive: true, encoding: 'utf8' })
  .filter((name) => name.endsWith('.test.ts'))
  .map((name) => `test/${name}`);

export const usesServers = (file: string): boolean => !/^test\/(unit|transcripts|sim|mocked)\//.test(file);

export const isInNpmTest = (file: string): boolean => !usesServers(file) || file.startsWith('test/quick/');

/** The test files that the gate (.ci/run) runs after `npm test`. */
export const SAFETY_FILES: readonly string[] = [
  'test/faults/crash-matrix.test.ts',
  'test/faults/failover.test.ts',
  'test/faults/checksums.test.ts',
  'test/faults/last-release.test.ts',
  'test/postgres/costs.test.ts',
  'test/postgres/streamed-transactions.test.ts',
  'test/consistency/faults.test.ts',
  'test/consistency/lived-in-oldest.test.ts',
  'test/postgres/job-rights.test.ts',
  'test/postgres/own-objects.test.ts',
  'test/postgres/owners-code.test.ts',
  'test/postgres/rights.test.ts',
  'test/postgres/run-as.test.ts',
];

export const isInGate = (file: string): boolean => isInNpmTest(file) || SAFETY_FILES.includes(file);
