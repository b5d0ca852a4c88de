import { always, type Finding, type WorkloadKind } from './workload.ts';

const TAKE = [
  'INSERT INTO ascending_ids DEFAULT VALUES RETURNING id',
  'INSERT INTO ascending_ids SELECT FROM generate_series(1, 3) RETURNING id',
];

/**
 * Takes values from one sequence on all nodes. A committed value must be above those that were committed before its
 * transaction began. The table has no key, so a repeated value would commit.
 */
export const ascendingIds: WorkloadKind = {
  name: 'ascending ids',
  schema: ['CREATE TABLE ascending_ids (id bigint GENERATED ALWAYS AS IDENTITY)'],
  forbids: always,
  create: () => {
    const findings: Finding[] = [];
    let highest = 0;
    return {
      step: async (session, rng) => {
        const floor = highest;
        const text = TAKE[rng.below(TAKE.length)];
        let ids: number[] = [];
        const outcome = await session.transact(async (client) => {
          ids = (await client.query<{ id: string }>(text)).rows.map(({ id }) => Number(id));
        });
        if (outcome !== 'committed') return;
        if (ids[0] <= floor) findings.push({ kind: 'lower-id', detail: `node ${session.node}: ${floor} to ${ids[0]}` });
        highest = Math.max(highest, ...ids);
      },
      finish: async (nodes) => {
        const repeated: Finding[] = [];
        for (const [i, node] of nodes.entries()) {
          const { rows } = await node.query<{ id: string }>(
            'SELECT id FROM ascending_ids GROUP BY id HAVING count(*) > 1',
          );
          repeated.push(...rows.map(({ id }) => ({ kind: 'repeated-id', detail: `node ${i + 1}: ${id}` })));
        }
        return { reads: 0, findings: [...findings, ...repeated] };
      },
    };
  },
};
