/** Starts a timeout. `passed` rejects after the given time, unless `clear` is called first. */
export function deadline(milliseconds: number, reason: string): { readonly passed: Promise<never>; clear(): void } {
  let timer: NodeJS.Timeout | undefined;
  const passed = new Promise<never>((_, reject) => {
    timer = setTimeout(() => reject(new Error(reason)), milliseconds);
  });
  return { passed, clear: () => clearTimeout(timer) };
}

/** Resolves with the value of `result`, or with `otherwise` if the timeout expires first. `result` must not reject. */
export function withTimeout<Result>(result: Promise<Result>, milliseconds: number, otherwise: Result): Promise<Result> {
  return new Promise((resolve) => {
    const timer = setTimeout(resolve, milliseconds, otherwise).unref();
    void result.then(resolve).finally(() => clearTimeout(timer));
  });
}
