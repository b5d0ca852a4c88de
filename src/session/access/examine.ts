import { covers } from './addresses.ts';
import { isStrictEnough, proofFor } from './auth-methods.ts';
import { firstRule, matchesApplicant } from './rules.ts';
import type { Applicant, HbaRule, Origin } from './rules.ts';

/** Where clients may come from: some known addresses, or anywhere. */
export type ClientOrigins = readonly Origin[] | 'anywhere';

/** A line of pg_hba.conf that the proxy cannot enforce for some roles. */
export interface Finding {
  /**
   * The reason why clients that match the line are refused.
   * - `less`: PostgreSQL requires weaker authentication from the proxy's connection than the line does.
   * - `unjudgeable`: the line's authentication method does not work through a proxy.
   * - `no-way`: PostgreSQL refuses the connection that the proxy opens for these clients.
   */
  readonly problem: 'less' | 'unjudgeable' | 'no-way';
  readonly own: HbaRule;
  /** The line that matches the proxy's connection, and that PostgreSQL therefore applies. */
  readonly applied: HbaRule | undefined;
  readonly users: readonly string[];
  /** Whether the problem affects every role that `own` matches, not counting the proxy's own role. */
  readonly isForAll: boolean;
}

export interface AccessSetup {
  readonly rules: readonly HbaRule[];
  /**
   * All pairs of a login role and a listed database. A placeholder role represents the roles that are created later.
   */
  readonly applicants: readonly Applicant[];
  readonly proxy: Origin;
  readonly clientOrigins: ClientOrigins;
  /** Whether the proxy offers TLS to clients. */
  readonly offersTls: boolean;
  /** The role that the proxy itself connects as. pg_hba.conf often has a separate line for this role. */
  readonly ownRole: string;
}

/** Finds the rules that would fail for clients of the proxy, without waiting for such a client to connect. */
export function examineRules(setup: AccessSetup): Finding[] {
  const { rules, applicants, ownRole } = setup;
  return rules.flatMap((own) => {
    const here = applicants.filter((applicant) => mayApply(own, applicant, setup));
    const results = here.map((applicant) => ({ applicant, ...problemOf(own, applicant, setup) }));
    const isForAll = !results.some(({ problem, applicant }) => problem === undefined && applicant.user !== ownRole);
    const others = results.some(({ applicant }) => applicant.user !== ownRole);
    return group(results).map((found) => ({ ...found, own, isForAll: isForAll && others }));
  });
}

type ApplicantProblem = { readonly applicant: Applicant } & ReturnType<typeof problemOf>;

/**
 * Groups roles into findings. Two roles share a finding if they have the same problem, and PostgreSQL applies the same
 * pg_hba.conf line when the proxy connects for them.
 */
function group(results: readonly ApplicantProblem[]): Omit<Finding, 'own' | 'isForAll'>[] {
  const found = new Map<string, { problem: Finding['problem']; applied: HbaRule | undefined; users: string[] }>();
  for (const { problem, applied, applicant } of results) {
    if (problem === undefined) continue;
    const key = `${problem} ${applied?.file} ${applied?.line}`;
    const one = found.get(key) ?? { problem, applied, users: [] };
    if (!one.users.includes(applicant.user)) one.users.push(applicant.user);
    found.set(key, one);
  }
  return [...found.values()];
}

function problemOf(
  own: HbaRule,
  applicant: Applicant,
  { rules, proxy }: AccessSetup,
): { problem: Finding['problem'] | undefined; applied: HbaRule | undefined } {
  const applied = firstRule(rules, applicant, proxy);
  if (proofFor(own) === undefined) return { problem: 'unjudgeable', applied: undefined };
  if (applied === undefined || applied.method === 'reject') return { problem: 'no-way', applied };
  return { problem: isStrictEnough(applied, own) ? undefined : 'less', applied };
}

/** Whether `own` can be the first matching rule for some client of the proxy. */
function mayApply(own: HbaRule, applicant: Applicant, { rules, clientOrigins, offersTls }: AccessSetup): boolean {
  if (own.type === 'local' || own.type === 'hostgssenc' || own.method === 'reject') return false;
  if (own.type === 'hostssl' && !offersTls) return false;
  if (clientOrigins !== 'anywhere') return clientOrigins.some((origin) => firstRule(rules, applicant, origin) === own);
  if (!matchesApplicant(own, applicant)) return false;
  const earlier = rules.slice(0, rules.indexOf(own));
  return !earlier.some((rule) => matchesApplicant(rule, applicant) && shadows(rule, own));
}

function shadows(earlier: HbaRule, later: HbaRule): boolean {
  if (earlier.type !== 'host' && earlier.type !== later.type) return false;
  if (earlier.address === 'all') return true;
  if (earlier.address === null || earlier.netmask === null) return earlier.address === later.address;
  if (later.address === null || later.netmask === null) return false;
  return covers(
    { address: earlier.address, netmask: earlier.netmask },
    { address: later.address, netmask: later.netmask },
  );
}
