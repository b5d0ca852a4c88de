import type { Outcome } from '../checker/history.ts';
import { always, type Finding, type WorkloadKind } from './workload.ts';

/**
 * The number of reads in a row outside a transaction block. The nodes commit so soon after one another that the round
 * trips of BEGIN and COMMIT would hide a read that goes back.
 */
const BURST = 50;

/**
 * Increments and reads one counter on all nodes. At any read level, a read must return at least the highest value that
 * any session saw or committed before the read began.
 */
export const monotonic: WorkloadKind = {
  name: 'monotonic',
  schema: ['CREATE TABLE monotonic (id int PRIMARY KEY, n int NOT NULL)', 'INSERT INTO monotonic VALUES (1, 0)'],
  forbids: always,
  create: () => {
    const findings: Finding[] = [];
    let highest = 0;
    let reads = 0;
    const raisers = new Map<number, string>();
    const raised: Record<Outcome, number> = { committed: 0, aborted: 0, unknown: 0 };

    const raise = (outcome: Outcome, node: number, n: number): void => {
      raised[outcome] += 1;
      if (outcome !== 'committed') return;
      const other = raisers.get(n);
      if (other !== undefined) findings.push({ kind: 'lost-update', detail: `to ${n} on ${other} and node ${node}` });
      raisers.set(n, `node ${node}`);
      highest = Math.max(highest, n);
    };

    const see = (node: number, floor: number, n: number): void => {
      reads += 1;
      if (n < floor) findings.push({ kind: 'stale-read', detail: `node ${node}: ${floor} to ${n}` });
      highest = Math.max(highest, n);
    };

    return {
      step: async (session, rng) => {
        const { node } = session;
        let n = 0;
        if (rng.chance(0.3)) {
          const outcome = await session.transact(
            async (client) => {
              const { rows } = await client.query<{ n: number }>('UPDATE monotonic SET n = n + 1 RETURNING n');
              n = rows[0].n;
            },
            (settled) => {
              raised.unknown -= 1;
              raise(settled, node, n);
            },
          );
          raise(outcome, node, n);
          return;
        }
        if (rng.chance(0.5)) {
          for (let count = 0; count < BURST; count++) {
            const floor = highest;
            const rows = await session.read<{ n: number }>('SELECT n FROM monotonic');
            if (rows === undefined) return;
            see(node, floor, rows[0].n);
          }
          return;
        }
        const strict = rng.chance(0.5);
        const floor = highest;
        const outcome = await session.transact(async (client) => {
          if (strict) await client.query('SET LOCAL multimaster.read_level = strict');
          n = (await client.query<{ n: number }>('SELECT n FROM monotonic')).rows[0].n;
        });
        if (outcome !== 'aborted') see(node, floor, n);
      },
      finish: async (nodes) => {
        const most = raised.committed + raised.unknown;
        for (const [i, node] of nodes.entries()) {
          const { n } = (await node.query<{ n: number }>('SELECT n FROM monotonic')).rows[0];
          if (n < raised.committed || n < highest || n > most)
            findings.push({
              kind: 'wrong-count',
              detail: `node ${i + 1}: ${n}, of ${raised.committed} to ${most}, and ${highest} was shown`,
            });
        }
        return { reads, findings };
      },
    };
  },
};
