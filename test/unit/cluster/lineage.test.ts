import { describe, expect, it } from 'vitest';
import { judgeAdopted, judgeFounder, type DataDigest, type LineageReport } from '../../../src/cluster/core/lineage.ts';
import { nodeId } from '../../../src/runtime/ids.ts';

const data = (portable: string, more: Partial<DataDigest> = {}): DataDigest => ({
  isEmpty: false,
  major: 18,
  portable,
  exact: '',
  ...more,
});
const [A, B, EMPTY] = [data('a'), data('b'), data('none', { isEmpty: true })];
const offered = (one: DataDigest): LineageReport => ({ state: 'offered', data: one });
const UNKNOWN: LineageReport = { state: 'unknown' };
const WITHDRAWN: LineageReport = { state: 'withdrawn' };

/** The reports of nodes 2, 3 and so on. */
const from = (...reports: LineageReport[]) => new Map(reports.map((report, at) => [nodeId(at + 2), report]));

describe('a founder', () => {
  it.each<[string, DataDigest, LineageReport[], string]>([
    ['among empty servers', EMPTY, [offered(EMPTY), offered(EMPTY)], 'descends'],
    ['among equal servers', A, [offered(A), offered(A)], 'descends'],
    ['with the only data', A, [offered(EMPTY), offered(EMPTY)], 'descends'],
    ['that is empty beside one with data', EMPTY, [offered(EMPTY), offered(A)], 'undecided'],
    ['that has not heard of all others', A, [offered(A), UNKNOWN], 'undecided'],
    ['beside one with other data', A, [offered(A), offered(B)], 'founders-differ'],
    ['beside one that takes a copy', A, [offered(A), WITHDRAWN], 'descends'],
    ['with another view', A, [offered(data('a', { exact: 'view' }))], 'founders-differ'],
    ['beside another major version', A, [offered(data('a', { exact: 'view', major: 15 }))], 'descends'],
    ['that is late with the first data', A, [{ state: 'settled', data: A }, UNKNOWN], 'descends'],
    ['that is late with other data', B, [{ state: 'settled', data: A }, offered(B)], 'unrelated'],
    ['that is late, and meets only copies', EMPTY, [{ state: 'settled' }, offered(EMPTY)], 'unrelated'],
  ])('%s', (_name, own, reports, verdict) => {
    expect(judgeFounder(nodeId(1), own, from(...reports)).type).toBe(verdict);
  });

  it('never begins with other data than another founder, whichever reports it has received', () => {
    const nodes = [1, 2, 3].map(nodeId);
    const kinds = [A, B, EMPTY, undefined];
    for (const servers of kinds.flatMap((a) => kinds.flatMap((b) => kinds.map((c) => [a, b, c])))) {
      const begun = nodes.flatMap((self, at) => {
        const own = servers[at];
        const others = nodes.filter((node) => node !== self);
        const reportOf = (node: number): LineageReport => {
          const one = servers[node - 1];
          return one === undefined ? WITHDRAWN : offered(one);
        };
        const views = [[], [others[0]], [others[1]], others].map(
          (heard) => new Map(others.map((node) => [node, heard.includes(node) ? reportOf(node) : UNKNOWN])),
        );
        return own !== undefined && views.some((view) => judgeFounder(self, own, view).type === 'descends')
          ? [own]
          : [];
      });
      expect(new Set(begun).size).toBeLessThanOrEqual(1);
      if (begun.includes(EMPTY)) expect(servers.filter((one) => one?.isEmpty === false)).toEqual([]);
    }
  });
});

describe('adopted data', () => {
  const knows = (...logs: string[]): LineageReport => ({ state: 'settled', logs });

  it.each<[string, string[], LineageReport[], string]>([
    ['from a log that the node has met', ['x'], [UNKNOWN], 'descends'],
    ['from a log that one peer has met', [], [knows('y'), knows('y', 'x')], 'descends'],
    ['from a log that no peer has met', ['y'], [knows('y'), UNKNOWN], 'unrelated'],
    ['while no peer answers', [], [UNKNOWN, WITHDRAWN], 'undecided'],
    ['among proxies of 0.10', [], [{ state: 'settled' }], 'descends'],
    ['that one of mixed versions does not know', [], [{ state: 'settled' }, knows('y')], 'unrelated'],
    ['of the only node', [], [], 'descends'],
  ])('%s', (_name, known, reports, verdict) => {
    expect(judgeAdopted('x', known, from(...reports)).type).toBe(verdict);
  });
});
