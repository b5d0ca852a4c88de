import { describe, expect, it } from 'vitest';
import { fixesFor } from '../../../src/cli/verify/fixes.ts';
import type { Difference } from '../../../src/cli/verify/report.ts';

const differing = (kind: Difference['kind'], ...values: string[]): Difference => ({
  kind,
  object: 'table t',
  nodes: Object.fromEntries(values.map((value, index) => [`node ${index + 1}`, value])),
});

describe('the fix that verify suggests', () => {
  it('does not prefer the majority', () => {
    expect(fixesFor([differing('data', '20 rows', '0 rows', '0 rows')])).toEqual([
      expect.stringContaining('a majority can be wrong'),
      expect.stringContaining('save any data'),
      'to keep the data of node 1: on node 2 run "pgmm reclone --from 1 --wait", ' +
        'then on node 3 run "pgmm reclone --from 1 --wait"',
      'to keep the data of node 2, node 3: on node 1 run "pgmm reclone --from 2 --wait"',
    ]);
  });

  it('never copies from a follower', () => {
    const table = (...values: string[]): Difference => ({ ...differing('data', ...values), database: 'd', table: 't' });
    expect(fixesFor([table('a', 'a', 'b')], undefined, ['node 3'])).toEqual([
      'only followers differ from the members; to keep the data of node 1, node 2: ' +
        'on node 3 run "pgmm reclone --from 1 --wait"',
    ]);
    const fixes = fixesFor([table('a', 'b', 'c')], undefined, ['node 3']).join('\n');
    expect(fixes).toContain('--table t --from 2');
    expect(fixes).not.toContain('--from 3');
  });

  it("names each node's own file in a playground", () => {
    expect(fixesFor([differing('data', 'a', 'b', 'b', 'b', 'c')], 'play')[3]).toMatch(
      /on node 1 run "[^"]* play\/node1\/pgmm.yaml", then on node 5 run "[^"]* play\/node5\/pgmm.yaml"/,
    );
  });

  it('offers each node where no two nodes agree on everything', () => {
    const differences = [differing('data', 'a', 'b', 'b'), differing('schema', 'c', 'c', 'd')];
    const offers = fixesFor(differences).slice(2);
    expect(offers.map((cure) => cure.split(':')[0])).toEqual([1, 2, 3].map((id) => `to keep the data of node ${id}`));
  });

  const table = { ...differing('data', 'a', 'b', 'b'), database: 'my app', table: 'public."T"' };

  it('is one repair for each version of a table', () => {
    const repair = `sudo pgmm repair --database 'my app' --table 'public."T"' --from`;
    expect(fixesFor([table]).slice(1, 3)).toEqual([
      `to keep public."T" as on node 1, run: ${repair} 1`,
      `to keep public."T" as on node 2, node 3, run: ${repair} 2`,
    ]);
  });

  it.each(['schema', 'connection', 'commit index'] as const)('is no repair with a difference of %s', (kind) => {
    expect(fixesFor([table, differing(kind, 'a', 'a', 'b')]).join()).not.toContain('pgmm repair');
  });

  it('is no copy for a node that is only behind', () => {
    const differences = [differing('data', 'a', 'b', 'b'), differing('commit index', '1', '2', '2')];
    expect(fixesFor(differences)).toEqual([expect.stringContaining('verify again')]);
  });
});
