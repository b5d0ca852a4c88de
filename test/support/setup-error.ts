/** New servers did not start, for example because a port was taken. Only this error lets the gate run a file again. */
export class SetupError extends Error {
  override readonly name = 'SetupError';
}

/** Waits for the first start of a server or a cluster. A restart is part of a test, and must not use this function. */
export async function asSetup<T>(start: Promise<T>): Promise<T> {
  try {
    return await start;
  } catch (error) {
    throw new SetupError((error as Error).message, { cause: error });
  }
}
