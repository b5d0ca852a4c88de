import { execFileSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import { mkdirSync, readdirSync, readFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import type { FileResult } from './results.ts';
import { readReport } from './step.ts';

/** Names what a run tests: the commit, its uncommitted changes, and the variables that change seeds or sizes. */
export function testedState(cwd = '.'): string {
  const git = (words: string): string =>
    execFileSync('git', words.split(' '), { cwd, encoding: 'utf8', maxBuffer: Infinity });
  const hash = createHash('sha256').update(git('diff HEAD --binary'));
  for (const file of git('ls-files --others --exclude-standard -z').split('\0').slice(0, -1))
    hash.update(file).update(readFileSync(join(cwd, file)));
  const variables = Object.entries(process.env).filter(([name]) => /^(PGMM_|SEED)/.test(name));
  hash.update(JSON.stringify([process.version, variables.sort()]));
  return `${git('rev-parse --short HEAD').trim()}-${hash.digest('hex').slice(0, 8)}`;
}

/** A directory with the reports of all runs on one state of the source. */
export class Progress {
  readonly #dir: string;

  constructor(dir: string) {
    this.#dir = resolve(dir);
    mkdirSync(dir, { recursive: true });
  }

  /** Returns the path for the report of the next step. */
  nextReport(): string {
    return join(this.#dir, `${String(this.#reports().length).padStart(5, '0')}-${process.pid}.json`);
  }

  /** Returns the results of these files, the oldest first. A step with an error outside its files has no passes. */
  #results(files: readonly string[]): FileResult[] {
    return this.#reports()
      .map((name) => readReport(join(this.#dir, name)))
      .flatMap((step) => step.files.filter(({ failures }) => failures.length > 0 || step.problems.length === 0))
      .filter(({ file }) => files.includes(file));
  }

  /** Returns the files whose last run has passed. */
  passed(files: readonly string[]): FileResult[] {
    const last = new Map(this.#results(files).map((result) => [result.file, result]));
    return [...last.values()].filter(({ failures }) => failures.length === 0);
  }

  /** Returns the failures of files that have passed later. */
  flaky(files: readonly string[]): FileResult[] {
    return this.#results(this.passed(files).map(({ file }) => file)).filter(({ failures }) => failures.length > 0);
  }

  #reports(): string[] {
    return readdirSync(this.#dir)
      .filter((name) => name.endsWith('.json'))
      .sort();
  }
}
