import type pg from 'pg';
import { waitFor } from '../support/wait-for.ts';
import type { Finding } from './workloads/workload.ts';

/** A transaction whose client received no outcome, but knows the gid with which to query it. */
export interface Doubt {
  /** The result of multimaster.current_gid() before COMMIT. */
  readonly gid: string;
  /** Called with the outcome that the cluster reports. */
  readonly settle: (outcome: 'committed' | 'aborted') => void;
}

export interface Settled {
  readonly committed: number;
  readonly aborted: number;
  /** The transactions for which the nodes disagree, or report no final outcome. */
  readonly findings: readonly Finding[];
}

/** Polls all nodes until each transaction has an outcome, and passes that outcome to `settle`. */
export async function settleDoubts(nodes: readonly pg.Client[], doubts: readonly Doubt[]): Promise<Settled> {
  const counts = { committed: 0, aborted: 0 };
  const findings: Finding[] = [];
  for (const { gid, settle } of doubts) {
    const answers = await waitFor(
      `${gid} is decided`,
      async () => {
        const all = await Promise.all(nodes.map((node) => outcomeOf(node, gid)));
        return all.includes('in progress') ? undefined : [...new Set(all)];
      },
      { timeoutMs: 60_000 },
    );
    const [answer] = answers;
    if (answers.length === 1 && (answer === 'committed' || answer === 'aborted')) {
      counts[answer] += 1;
      settle(answer);
    } else findings.push({ kind: 'outcome', detail: `${gid}: ${answers.join(', ')}` });
  }
  return { ...counts, findings };
}

async function outcomeOf(node: pg.Client, gid: string): Promise<string> {
  const { rows } = await node.query<{ outcome: string }>('SELECT multimaster.outcome($1) AS outcome', [gid]);
  return rows[0].outcome;
}
