import { TIMING } from '../support/timing.ts';
import { RIGHTS_FILES, usesServers } from './files.ts';
import { failedFiles, hasPassed, type Failure, type FileResult, type StepResult } from './results.ts';

/**
 * Whether a failure allows a rerun. A failed assertion does not, unless it is marked with TIMING, because it may
 * indicate diverged nodes, a lost commit or an anomaly.
 */
function isForgivable(file: string, { test, message, isAssertion }: Failure): boolean {
  // A function that runs with too many rights may show that by raising an error.
  if (RIGHTS_FILES.includes(file) && test !== undefined) return false;
  return usesServers(file) && (!isAssertion || message.startsWith(TIMING));
}

const mayRunAgain = ({ file, failures }: FileResult): boolean => failures.every((one) => isForgivable(file, one));

/** Reruns each failed file of a step alone, if at most `most` files failed and all their failures allow a rerun. */
export async function withReruns(
  step: StepResult,
  most: number,
  runAlone: (file: string) => Promise<StepResult>,
): Promise<StepResult> {
  const failed = failedFiles(step);
  if (step.problems.length > 0 || failed.length > most || !failed.every(mayRunAgain)) return step;
  let result = step;
  for (const first of failed) {
    const again = await runAlone(first.file);
    const files = result.files.map((one) => (one === first ? (again.files.at(0) ?? first) : one));
    result = { ...result, files, seconds: result.seconds + again.seconds, problems: again.problems };
    if (!hasPassed(again)) break;
    result = { ...result, flaky: [...(result.flaky ?? []), first] };
  }
  return result;
}
