/**
 * Asserts an invariant of the lease. The check also runs in production, where a violation stops the proxy. A condition
 * must therefore take constant time, and must hold whatever a peer sends. Checks that need a scan belong in the
 * `verify` methods, which only tests call.
 */
export function invariant(condition: boolean, rule: string): asserts condition {
  if (!condition) throw new Error(`lease invariant violated: ${rule}`);
}
