export interface Failure {
  /** The name of the test. Undefined for an error in a suite's hook, and for an unhandled error. */
  readonly test?: string | undefined;
  readonly message: string;
  /** True if new servers did not start (SetupError), or if this error follows from that. */
  readonly isSetup: boolean;
}

export interface FileResult {
  readonly file: string;
  readonly seed: number;
  readonly seconds: number;
  readonly passed: number;
  readonly skipped: number;
  readonly failures: readonly Failure[];
  /** The directory with the logs of the file's servers. */
  readonly logs?: string | undefined;
}

/** The result of one command. */
export interface StepResult {
  readonly name: string;
  readonly seconds: number;
  readonly files: readonly FileResult[];
  /** The failures that belong to no file in `files`. */
  readonly problems: readonly string[];
  /** The first results of files that passed when they were run again. */
  readonly flaky?: readonly FileResult[];
}

export const failedFiles = ({ files }: StepResult): FileResult[] => files.filter(({ failures }) => failures.length > 0);

export const hasPassed = (step: StepResult): boolean => step.problems.length === 0 && failedFiles(step).length === 0;
