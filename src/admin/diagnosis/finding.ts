/**
 * - `critical`: writes are refused or data is at risk, and an operator has to act.
 * - `warning`: an operator should act, but not necessarily on this node or at once.
 * - `notice`: the state is intended, normally ends by itself, or is not known to do harm.
 */
type Severity = 'critical' | 'warning' | 'notice';

/** The severity of each finding. The codes are a stable interface, and docs/how-to/troubleshooting.md lists them. */
export const SEVERITIES = {
  fenced: 'critical',
  'data-dir-missing': 'critical',
  'data-dir-unusable': 'critical',
  'data-dir-full': 'critical',
  'postgres-disk-full': 'critical',
  'log-damaged': 'critical',
  'state-damaged': 'critical',
  'log-lost': 'critical',
  'start-failed': 'critical',
  'proxy-stopped': 'critical',
  'wrong-secret': 'critical',
  'wrong-server': 'critical',
  'postgres-down': 'critical',
  'postgres-login': 'critical',
  'postgres-unusable': 'critical',
  'postgres-cannot-commit': 'critical',
  'retention-exceeded': 'critical',
  'replay-failing': 'critical',
  'majority-lost': 'critical',
  bypassed: 'critical',
  'data-differs': 'critical',
  unknown: 'warning',
  'roles-differ': 'warning',
  'type-oids-differ': 'warning',
  'disk-low': 'warning',
  'archive-failing': 'warning',
  'proxy-connections': 'warning',
  'postgres-connections': 'warning',
  'copy-blocked': 'warning',
  'catch-up-stalled': 'warning',
  'peer-refuses': 'warning',
  'peer-rolled-back': 'warning',
  'peer-problem': 'warning',
  'one-way-link': 'warning',
  'link-down': 'warning',
  'node-slow': 'warning',
  'node-silent': 'warning',
  'no-leader': 'warning',
  'follower-absent': 'warning',
  'follower-cut-off': 'warning',
  'follower-behind': 'warning',
  'nodes-differ': 'warning',
  'referee-down': 'warning',
  'writes-refused': 'warning',
  'slots-not-ready': 'warning',
  'in-doubt': 'warning',
  'clock-skew': 'warning',
  'settings-differ': 'warning',
  'servers-differ': 'warning',
  'setting-refused': 'warning',
  'restart-would-fail': 'warning',
  'old-proxy': 'warning',
  'untested-postgres': 'warning',
  'possibly-bypassed': 'notice',
  'stored-transaction-ids': 'notice',
  'row-type-oids-differ': 'notice',
  'secret-change': 'notice',
  'restart-pending': 'notice',
  'tuning-differs': 'notice',
  starting: 'notice',
  'awaiting-voters': 'notice',
  copying: 'notice',
  'catching-up': 'notice',
  maintenance: 'notice',
  'peer-joining': 'notice',
  'use-other-nodes': 'notice',
  'no-spare-vote': 'notice',
} as const satisfies Record<string, Severity>;

export type FindingCode = keyof typeof SEVERITIES;

export interface SuggestedCommand {
  /** The node on whose machine to run the command. */
  readonly node: number;
  /** The command, quoted for the shell. */
  readonly line: string;
  /** What the operator must establish first, such as `after freeing space`; null if the command can be run at once. */
  readonly condition: string | null;
}

export interface Finding {
  readonly code: FindingCode;
  readonly severity: Severity;
  /** The nodes that have the problem. */
  readonly nodes: readonly number[];
  /**
   * A sentence without a period. Peers repeat it, so it names nodes by ID. Clients see it before they authenticate, so
   * it contains no path, address, object name or error text.
   */
  readonly headline: string;
  readonly explanation: string;
  readonly commands: readonly SuggestedCommand[];
}

export function finding(
  code: FindingCode,
  nodes: readonly number[],
  headline: string,
  explanation: string,
  commands: readonly SuggestedCommand[] = [],
): Finding {
  return { code, severity: SEVERITIES[code], nodes, headline, explanation, commands };
}

export function command(node: number, line: string, condition: string | null = null): SuggestedCommand {
  return { node, line: `sudo ${line}`, condition };
}
