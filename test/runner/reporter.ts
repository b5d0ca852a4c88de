import { relative } from 'node:path';
import { stripVTControlCharacters } from 'node:util';
import type { Reporter, SerializedError, TestCase, TestModule, Vitest } from 'vitest/node';
import { missing } from '../support/programs.ts';
import { RUN_SEED } from '../support/seed.ts';
import type { Failure, FileResult } from './results.ts';
import { explain } from './summary.ts';
import { replaceFile } from '../../src/cli/dev/directory.ts';

function failureOf(error: SerializedError, test?: string): Failure {
  const frame = error.stacks?.find(({ file }) => !file.includes('node_modules'));
  const lines = [error.message, frame && `at ${relative('.', frame.file)}:${frame.line}`, error['diff']];
  return {
    test,
    message: stripVTControlCharacters(lines.filter((line) => typeof line === 'string').join('\n')),
    isSetup: false,
  };
}

/** Converts the errors of one test, or of one suite's hooks. After a failed setup, the teardown usually fails too. */
const failuresOf = (errors: readonly SerializedError[], test?: string): Failure[] =>
  errors.map((error) => ({ ...failureOf(error, test), isSetup: errors[0].name === 'SetupError' }));

function resultOf(module: TestModule, unhandled: readonly SerializedError[]): FileResult {
  const inState = (state: 'passed' | 'failed' | 'skipped') => [...module.children.allTests(state)];
  const { duration, collectDuration } = module.diagnostic();
  return {
    file: relative('.', module.moduleId),
    seed: RUN_SEED,
    seconds: (duration + collectDuration) / 1000,
    passed: inState('passed').length,
    skipped: inState('skipped').length,
    failures: [
      ...inState('failed').flatMap((test) => failuresOf(test.result().errors ?? [], test.fullName)),
      ...[module, ...module.children.allSuites()].flatMap((suite) => failuresOf(suite.errors())),
      ...unhandled.filter((error) => error['VITEST_TEST_PATH'] === module.moduleId).map((error) => failureOf(error)),
    ],
    logs: module.meta().logs,
  };
}

/** Names the skipped tests and explains the failures. With PGMM_TEST_REPORT it writes the results there for step.ts. */
export class RunReporter implements Reporter {
  readonly #ended: TestModule[] = [];
  readonly #report = process.env['PGMM_TEST_REPORT'];
  #vitest: Vitest | undefined;

  onInit(vitest: Vitest): void {
    this.#vitest = vitest;
  }

  /** Records a failure at once, so that the report has it even if the run is killed before the file ends. */
  onTestCaseResult(test: TestCase): void {
    if (test.result().state === 'failed') this.onTestModuleEnd(test.module);
  }

  onTestModuleEnd(module: TestModule): void {
    if (!this.#ended.includes(module)) this.#ended.push(module);
    this.#record((this.#vitest?.state.getUnhandledErrors() ?? []) as SerializedError[]);
  }

  onTestRunEnd(_modules: readonly TestModule[], unhandled: readonly SerializedError[]): void {
    this.#record(unhandled);
    const modules = this.#ended.splice(0);
    const skipped = modules.flatMap((module) => [...module.children.allTests('skipped')]);
    // A filter by name skips all other tests.
    if (!process.argv.includes('-t'))
      for (const { module, fullName } of skipped) console.log(`skipped: ${module.relativeModuleId} > ${fullName}`);
    if (skipped.length > 0 && missing().length > 0) console.log(`this machine lacks: ${missing().join(', ')}`);
    if (this.#report !== undefined) return;
    const results = modules.map((module) => resultOf(module, unhandled));
    for (const line of results.flatMap((result) => explain('FAILED', result, 'npx vitest run'))) console.log(line);
  }

  #record(unhandled: readonly SerializedError[]): void {
    if (this.#report === undefined) return;
    const files = this.#ended.map((module) => resultOf(module, unhandled));
    const problems = unhandled
      .filter((error) => !this.#ended.some(({ moduleId }) => moduleId === error['VITEST_TEST_PATH']))
      .map((error) => failureOf(error).message);
    replaceFile(this.#report, JSON.stringify({ files, problems }));
  }
}
