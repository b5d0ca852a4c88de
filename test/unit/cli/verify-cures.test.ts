import { describe, expect, it } from 'vitest';
import { curesFor } from '../../../src/cli/verify/cures.ts';
import type { Difference } from '../../../src/cli/verify/report.ts';

const differing = (kind: Difference['kind'], ...values: string[]): Difference => ({
  kind,
  object: 'table t',
  nodes: Object.fromEntries(values.map((value, index) => [`node ${index + 1}`, value])),
});

describe('the cure that verify names', () => {
  it('is a copy from the majority', () => {
    expect(curesFor([differing('data', 'a', 'b', 'b')])[0]).toContain('on node 1 run "pgmm reclone --from 2 ');
  });

  it("names each node's own file in a playground", () => {
    expect(curesFor([differing('data', 'a', 'b', 'b', 'b', 'c')], 'play')[0]).toMatch(
      /on node 1 run "[^"]* play\/node1\/pgmm.yaml", then on node 5 run "[^"]* play\/node5\/pgmm.yaml"/,
    );
  });

  it('leaves the choice to the operator where no two nodes agree on everything', () => {
    const differences = [differing('data', 'a', 'b', 'b'), differing('schema', 'c', 'c', 'd')];
    expect(curesFor(differences)[0]).toContain('no majority');
  });

  it('is no copy for a node that is only behind', () => {
    const differences = [differing('data', 'a', 'b', 'b'), differing('commit index', '1', '2', '2')];
    expect(curesFor(differences)).toEqual([expect.stringContaining('verify again')]);
  });
});
