import { readdirSync } from 'node:fs';

export const ALL_FILES: readonly string[] = readdirSync('test', { recursive: true, encoding: 'utf8' })
  .filter((name) => name.endsWith('.test.ts'))
  .map((name) => `test/${name}`);

export const usesServers = (file: string): boolean => !/^test\/(unit|transcripts|sim|mocked|mutations)\//.test(file);

export const isInNpmTest = (file: string): boolean => /^test\/(unit|transcripts|sim|mocked|quick)\//.test(file);

/** The test files that the gate (.ci/run) runs after `npm test`. */
export const SAFETY_FILES: readonly string[] = [
  'test/faults/crash-matrix.test.ts',
  'test/faults/failover.test.ts',
  'test/faults/checksums.test.ts',
  'test/faults/last-release.test.ts',
  'test/postgres/costs/costs.test.ts',
  'test/postgres/replication/streamed-transactions.test.ts',
  'test/postgres/differential/cases.test.ts',
  'test/consistency/isolation.test.ts',
  'test/consistency/faults.test.ts',
  'test/consistency/lived-in-oldest.test.ts',
  'test/postgres/security/job-rights.test.ts',
  'test/postgres/security/own-objects.test.ts',
  'test/postgres/security/owners-code.test.ts',
  'test/postgres/security/rights.test.ts',
  'test/postgres/security/run-as.test.ts',
];

/** The test files that `npm run test:matrix` runs on each version. */
export const MATRIX_FILES: readonly string[] = [
  ...ALL_FILES.filter(isInNpmTest),
  'test/consistency/isolation.test.ts',
  'test/faults/crash-sample.test.ts',
  'test/postgres/catalog/descriptions.test.ts',
  'test/postgres/differential/cases.test.ts',
  'test/postgres/sequences/turns.test.ts',
];

export const isInGate = (file: string): boolean => isInNpmTest(file) || SAFETY_FILES.includes(file);
