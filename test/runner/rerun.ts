import { failedFiles, hasPassed, type FileResult, type StepResult } from './results.ts';

/** Any other failure may be the product's, even a timeout: a node that never rejoins shows no wrong result. */
const mayRunAgain = ({ failures }: FileResult): boolean => failures.every(({ isSetup }) => isSetup);

/** Reruns each failed file of a step alone, if at most `most` files failed and only in their setup. */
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
