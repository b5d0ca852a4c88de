import { readdirSync } from 'node:fs';

export const ALL_FILES: readonly string[] = readdirSync('test', { recursive: true, encoding: 'utf8' })
  .filter((name) => name.endsWith('.test.ts'))
  .map((name) => `test/${name}`);

export const usesServers = (file: string): boolean => !/^test\/(unit|transcripts|sim|mocked)\//.test(file);

export const isInNpmTest = (file: string): boolean => !usesServers(file) || file.startsWith('test/quick/');

/** The gate's test files that check for privilege escalation. */
export const RIGHTS_FILES: readonly string[] = [
  'test/postgres/job-rights.test.ts',
  'test/postgres/own-objects.test.ts',
  'test/postgres/owners-code.test.ts',
  'test/postgres/rights.test.ts',
  'test/postgres/run-as.test.ts',
  'test/quick/other-sessions.test.ts',
  'test/quick/owners-code.test.ts',
  'test/quick/replay-owners.test.ts',
  'test/quick/untrusted-clients.test.ts',
];

/** The test files that the gate (.ci/run) runs after `npm test`. */
export const SAFETY_FILES: readonly string[] = [
  'test/faults/crash-matrix.test.ts',
  'test/faults/checksums.test.ts',
  'test/faults/last-release.test.ts',
  'test/postgres/costs.test.ts',
  'test/postgres/streamed-transactions.test.ts',
  'test/consistency/faults.test.ts',
  'test/consistency/lived-in-oldest.test.ts',
  ...RIGHTS_FILES.filter((file) => !isInNpmTest(file)),
];

export const isInGate = (file: string): boolean => isInNpmTest(file) || SAFETY_FILES.includes(file);
