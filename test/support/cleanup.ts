type Cleanup = () => unknown;

/** The cleanups of the running file, and those of its running test. Outside a file with servers there are none. */
const scopes: Set<Cleanup>[] = [];

/** Aborted when a test or its file has timed out. */
export const timedOut = new AbortController();

/** Runs `cleanup` after the current test or, outside a test, after the file. Returns a function that cancels it. */
export function cleanUpLater(cleanup: Cleanup): () => void {
  const scope = scopes.at(-1);
  scope?.add(cleanup);
  return () => scope?.delete(cleanup);
}

/** Runs `work`, and then all cleanups that it has registered, the last first. Rejects if any of them fails. */
export async function withCleanup(work: () => Promise<void>): Promise<void> {
  const scope = new Set<Cleanup>();
  const errors: unknown[] = [];
  const attempt = (step: Cleanup) =>
    Promise.resolve()
      .then(step)
      .catch((error: unknown) => errors.push(error));
  scopes.push(scope);
  await attempt(work);
  for (const cleanup of [...scope].reverse()) await attempt(cleanup);
  scopes.pop();
  if (errors.length > 0) throw errors.length === 1 ? errors[0] : new AggregateError(errors, errors.join('\n'));
}
