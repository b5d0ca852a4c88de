/** The result of one check. `pgmm check --json` prints these fields. */
export interface CheckResult {
  readonly name: string;
  /** A warning does not prevent the proxy from running. */
  readonly status: 'ok' | 'warning' | 'failed';
  readonly found: string;
  /** The fix for the problem, if possible as a statement or line that the operator can copy. */
  readonly cure?: string;
}

export const ok = (name: string, found: string): CheckResult => ({ name, status: 'ok', found });
export const warning = (name: string, found: string, cure: string): CheckResult => ({
  name,
  status: 'warning',
  found,
  cure,
});
export const failed = (name: string, found: string, cure: string): CheckResult => ({
  name,
  status: 'failed',
  found,
  cure,
});
