import type { HeadStartOutcome } from '../../src/replication/core/received-offers.ts';
import type { RunningCluster } from './running-cluster.ts';

export type HeadStartCounts = Record<HeadStartOutcome | 'rows', number>;

/** Returns a node's metrics of head starts. */
export async function headStartsOf(cluster: RunningCluster, node: number): Promise<HeadStartCounts> {
  const page = await (await fetch(cluster.node(node).metrics)).text();
  const value = (series: string): number => Number(new RegExp(`^pgmm_${series} (\\d+)`, 'm').exec(page)?.[1]);
  const count = (outcome: HeadStartOutcome): number => value(`head_starts_total\\{outcome="${outcome}"\\}`);
  return {
    rows: value('head_start_rows_total'),
    used: count('used'),
    withdrawn: count('withdrawn'),
    yielded: count('yielded'),
    failed: count('failed'),
  };
}

/** Lists the apply sessions that have written in a transaction that is still open. */
export const OPEN_REPLAYS = `SELECT pid FROM pg_stat_activity
  WHERE application_name = 'pgmm apply' AND backend_xid IS NOT NULL`;

/** Flushes the WAL, so that the decoder can read all that open transactions have written. */
export const FLUSH = `SELECT pg_logical_emit_message(true, 'test', '')`;
