import { expect, it } from 'vitest';
import { compareTypeOids, typeOidFix, type NodeTypes } from '../../../src/cli/verify/type-oids.ts';

const nodesWith = (oids: (string | undefined)[], majors = [18, 18, 18]): NodeTypes[] =>
  oids.map((oid, at) => ({
    node: `node ${at + 1}`,
    major: majors[at],
    types: new Map(oid === undefined ? [] : [['public.mood', oid]]),
  }));

const fixFor = (nodes: NodeTypes[]): string => typeOidFix(compareTypeOids('app', nodes), nodes);

it('does not warn of a type that has one OID, or that a node lacks', () => {
  expect(compareTypeOids('app', nodesWith(['1', '1', '1']))).toEqual([]);
  expect(compareTypeOids('app', nodesWith(['1', undefined, '1']))).toEqual([]);
});

it('reclones as few nodes as possible', () => {
  expect(fixFor(nodesWith(['1', '2', '2']))).toBe(
    'restart the applications with connections to node 2 only, then on node 1 run "pgmm reclone --from 2 --wait", ' +
      'then use all nodes again',
  );
});

it('chooses a donor of the oldest major version', () => {
  expect(fixFor(nodesWith(['1', '1', '2'], [18, 18, 15]))).toMatch(
    /only, then on node 1 .*--from 3 .*on node 2 .*--from 3 /,
  );
  expect(fixFor(nodesWith(['1', '1', '2'], [18, 15, 15]))).toMatch(/only, then on node 3 run "pgmm reclone --from 2 /);
});
