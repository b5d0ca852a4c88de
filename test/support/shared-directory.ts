/** The number of shared clusters, and of the files of test/quick that run at a time. */
export const SHARED_CLUSTERS = 2;

/** The directory of this test file's shared cluster. Vitest numbers the files that run at a time from 1. */
export function sharedDirectory(): string {
  const directories = JSON.parse(process.env['PGMM_TEST_SHARED_CLUSTERS'] ?? '[]') as string[];
  const directory = directories.at(Number(process.env['VITEST_POOL_ID']) - 1);
  if (directory === undefined) throw new Error('only the files of test/quick can use a shared cluster');
  return directory;
}
