import { defineConfig } from 'vitest/config';
import { RunReporter } from './test/runner/reporter.ts';
import { SHARED_CLUSTERS } from './test/support/shared-cluster.ts';
import { LongestFirst } from './test/runner/sequencer.ts';

const PROPERTIES = 'test/support/setup/properties.ts';
const WITH_SERVERS = { setupFiles: [PROPERTIES, 'test/support/setup/server-file.ts'] };
/**
 * Milliseconds after which a test or a hook counts as hung. The limit must not measure speed: a test with servers can
 * take more than ten times as long on a slow machine, beside two other files, as it does alone on a fast one.
 */
const TIMEOUT = 900_000;

// See src/runtime/v8-flags.ts.
process.env['PGMM_SHORT_LIVED'] ??= '1';

/** The folder of a test file decides its project. The projects of one group share a queue; groups run in turn. */
const project = (groupOrder: number, name: string, folders: string[], maxWorkers: number, more = {}) => ({
  test: {
    name,
    include: folders.map((folder) => `test/${folder}/**/*.test.ts`),
    maxWorkers,
    sequence: { groupOrder },
    testTimeout: TIMEOUT,
    hookTimeout: TIMEOUT,
    expect: { poll: { timeout: 60_000 } },
    setupFiles: [PROPERTIES],
    ...more,
  },
});

export default defineConfig({
  test: {
    globalSetup: 'test/support/setup/templates.ts',
    sequence: { sequencer: LongestFirst },
    teardownTimeout: 60_000,
    reporters: ['default', new RunReporter()],
    projects: [
      project(0, 'unit', ['unit', 'transcripts', 'sim'], SHARED_CLUSTERS, {
        isolate: false,
        restoreMocks: true,
        unstubEnvs: true,
      }),
      // These files replace modules, so each needs a process of its own.
      project(0, 'mocked', ['mocked'], SHARED_CLUSTERS),
      project(0, 'quick', ['quick'], SHARED_CLUSTERS, {
        ...WITH_SERVERS,
        globalSetup: 'test/support/setup/shared-clusters.ts',
      }),
      // A third file uses the time in which the others wait for a timer.
      project(1, 'postgres', ['postgres'], 3, WITH_SERVERS),
      project(1, 'faults', ['faults', 'consistency'], 3, WITH_SERVERS),
      project(1, 'mutations', ['mutations'], 3),
      // These files load the machine as much as they can, or depend on how long something takes.
      project(2, 'load', ['load'], 1, WITH_SERVERS),
    ],
  },
});
