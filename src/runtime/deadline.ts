/** Resolves with the value of `result`, or with `otherwise` if the timeout expires first. `result` must not reject. */
export function withTimeout<Result>(result: Promise<Result>, milliseconds: number, otherwise: Result): Promise<Result> {
  return new Promise((resolve) => {
    const timer = setTimeout(resolve, milliseconds, otherwise).unref();
    void result.then(resolve).finally(() => clearTimeout(timer));
  });
}
