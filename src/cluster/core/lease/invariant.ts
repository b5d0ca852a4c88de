/**
 * Stays on in production, and stops the proxy. A condition must therefore take constant time, and must hold whatever a
 * peer sends. Checks that scan belong in the `verify` methods, which only tests call.
 */
export function invariant(condition: boolean, rule: string): asserts condition {
  if (!condition) throw new Error(`lease invariant violated: ${rule}`);
}
