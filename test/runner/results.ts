export interface Failure {
  /** The name of the test; undefined for an error in a hook of a suite, or one that nothing has handled. */
  readonly test?: string | undefined;
  readonly message: string;
  /** True if the test has seen a wrong result, false for an error such as a timeout or a lost connection. */
  readonly isAssertion: boolean;
}

export interface FileResult {
  readonly file: string;
  readonly seed: number;
  readonly seconds: number;
  readonly passed: number;
  readonly skipped: number;
  readonly failures: readonly Failure[];
  /** The directory with the logs of its servers. */
  readonly logs?: string | undefined;
}

/** What one command has found. */
export interface StepResult {
  readonly name: string;
  readonly seconds: number;
  readonly files: readonly FileResult[];
  /** What has failed apart from the tests of `files`. */
  readonly problems: readonly string[];
  /** The first results of files that passed when they were run again. */
  readonly flaky?: readonly FileResult[];
}

export const failedFiles = ({ files }: StepResult): FileResult[] => files.filter(({ failures }) => failures.length > 0);

export const hasPassed = (step: StepResult): boolean => step.problems.length === 0 && failedFiles(step).length === 0;
