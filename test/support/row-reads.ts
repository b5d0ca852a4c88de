import { createReadStream, statSync } from 'node:fs';
import { text } from 'node:stream/consumers';

/**
 * Settings with which a server logs the executor's row counters for every query, also inside functions. Unlike
 * pg_stat_all_tables, the log has the counts as soon as a query ends, and names the connection and the query. It omits
 * the scans in PostgreSQL's C code. The server must have loaded auto_explain.
 */
export const LOG_ROW_READS: readonly string[] = [
  `log_line_prefix = '[%a] '`,
  'auto_explain.log_analyze = on',
  'auto_explain.log_timing = off',
  'auto_explain.log_nested_statements = on',
  'auto_explain.log_format = json',
  'auto_explain.log_min_duration = 0',
];

/** One scan of a table or catalog. */
export interface Scan {
  readonly application: string;
  readonly relation: string;
  /** The rows that were read, including those that a condition rejected. */
  readonly rows: number;
  readonly query: string;
}

interface PlanNode {
  readonly 'Node Type': string;
  readonly 'Relation Name'?: string;
  readonly 'Actual Rows'?: number;
  readonly 'Actual Loops'?: number;
  readonly 'Rows Removed by Filter'?: number;
  readonly 'Rows Removed by Index Recheck'?: number;
  readonly Plans?: readonly PlanNode[];
}

const LOGGED_PLAN = /^\[(.*?)\] LOG: {2}duration: .* plan:\n(\t\{\n(?:\t .*\n)+\t\})/gm;

const nodesOf = (plan: PlanNode): PlanNode[] => [plan, ...(plan.Plans ?? []).flatMap(nodesOf)];

const rowsOf = (node: PlanNode): number =>
  ((node['Actual Rows'] ?? 0) + (node['Rows Removed by Filter'] ?? 0) + (node['Rows Removed by Index Recheck'] ?? 0)) *
  (node['Actual Loops'] ?? 0);

function parseScans(log: string): Scan[] {
  return [...log.matchAll(LOGGED_PLAN)].flatMap(([, application, json]) => {
    const { Plan: plan, 'Query Text': query } = JSON.parse(json) as { Plan: PlanNode; 'Query Text': string };
    return nodesOf(plan).flatMap((node) => {
      const relation = node['Relation Name'];
      if (relation === undefined || !node['Node Type'].endsWith('Scan')) return [];
      return { application, relation, rows: Math.round(rowsOf(node)), query };
    });
  });
}

/** Returns the scans that each server writes to its log file while `work` runs. */
export async function scansDuring(logs: readonly string[], work: () => Promise<void>): Promise<Scan[][]> {
  const starts = logs.map((log) => statSync(log).size);
  await work();
  return await Promise.all(
    logs.map(async (log, i) => parseScans(await text(createReadStream(log, { start: starts[i] })))),
  );
}
