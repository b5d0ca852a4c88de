/** A violation of a Raft invariant. Continuing could lose a commit, so the process must stop. */
class InvariantViolation extends Error {
  constructor(message: string) {
    super(`raft invariant violated: ${message}`);
    this.name = 'InvariantViolation';
  }
}

/** Asserts an invariant, also in production. Pass `message` as a function if it is expensive to build. */
export function invariant(condition: boolean, message: string | (() => string)): asserts condition {
  if (!condition) throw new InvariantViolation(typeof message === 'string' ? message : message());
}
