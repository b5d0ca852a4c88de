/** Asserts an invariant in a core, which cannot import `node:assert`. `violation` says what has gone wrong. */
export function assert(condition: boolean, violation: string): asserts condition {
  if (!condition) throw new Error(`invariant violated: ${violation}`);
}
