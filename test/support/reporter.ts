import { appendFileSync } from 'node:fs';
import { relative } from 'node:path';
import type { Reporter, TestModule } from 'vitest/node';
import { missing } from './programs.ts';
import { RUN_SEED } from './seed.ts';

/** Prints the seed and the skipped tests. With PGMM_TEST_REPORT it appends a line for each file for .ci/summary.mjs. */
export class RunReporter implements Reporter {
  readonly #skipped: string[] = [];

  onTestModuleEnd(module: TestModule): void {
    const file = relative('.', module.moduleId);
    const tests = [...module.children.allTests()];
    const inState = (state: string) => tests.filter((test) => test.result().state === state);
    const failed = [
      ...inState('failed').map((test) => ({ name: test.name, message: test.result().errors?.[0]?.message })),
      ...[module, ...module.children.allSuites()]
        .flatMap((suite) => suite.errors())
        .map(({ message }) => ({ name: 'outside its tests', message })),
    ];
    const skipped = inState('skipped').map(({ fullName }) => `${file} > ${fullName}`);
    this.#skipped.push(...skipped);

    const report = process.env['PGMM_TEST_REPORT'];
    if (report === undefined) return;
    const { duration, collectDuration } = module.diagnostic();
    const seconds = (duration + collectDuration) / 1000;
    const testSeconds = tests.reduce((sum, test) => sum + (test.diagnostic()?.duration ?? 0), 0) / 1000;
    const line = { file, seconds, testSeconds, passed: inState('passed').length, failed, skipped: skipped.length };
    appendFileSync(report, `${JSON.stringify(line)}\n`);
  }

  onTestRunEnd(): void {
    // A filter by name skips all other tests.
    if (!process.argv.includes('-t')) for (const name of this.#skipped) console.log(`skipped: ${name}`);
    if (this.#skipped.length > 0 && missing().length > 0) console.log(`this machine lacks: ${missing().join(', ')}`);
    console.log(`PGMM_TEST_SEED=${RUN_SEED} repeats the seeds and rounds of this run`);
  }
}
