import { readFileSync } from 'node:fs';
import { runInNewContext } from 'node:vm';
import { describe, expect, it } from 'vitest';
import { Metrics } from '../../../src/admin/metrics.ts';
import { STATUS_PAGE } from '../../../src/admin/page.ts';

interface Sample {
  readonly commits: Record<string, number>;
  readonly phases: Record<string, number | null>;
  readonly lag: Record<string, number | null>;
}
interface Plots {
  readonly samples: Sample[];
  readonly remember: (status: ReturnType<typeof at>, now: number) => void;
  readonly lineOf: (samples: readonly Sample[], kind: string, name: string, end: number, now: number) => string;
  readonly ceiling: (value: number) => number;
}

const SCRIPT = readFileSync(new URL('../../../src/admin/page/browser/samples.js', import.meta.url), 'utf8');
const load = () => runInNewContext(`${SCRIPT}; ({ samples, remember, lineOf, ceiling })`) as Plots;
const zero = await new Metrics().totals();
const at = (committed: number, startedAt = 'a') => ({
  startedAt,
  totals: {
    ...zero,
    transactions: { ...zero.transactions, committed },
    phases: { ...zero.phases, vote: { count: committed, seconds: committed / 100 } },
  },
  nodes: [
    { id: 1, lag: 0 },
    { id: 2, lag: null },
  ],
});

describe('the status page', () => {
  it('has every element that its script asks for, and sets values as text alone', () => {
    const ids = [...STATUS_PAGE.matchAll(/(?:byId|setText|setList|setRows)\('([a-z]+)'/g)].map(([, id]) => id);
    expect(ids.length).toBeGreaterThan(10);
    for (const id of [...ids, 'plot']) expect(STATUS_PAGE).toContain(`id="${id}"`);
    expect(STATUS_PAGE).not.toMatch(/innerHTML|outerHTML|insertAdjacentHTML|document\.write|eval\(/);
  });

  it('plots rates and mean times between two polls', () => {
    const { samples, remember } = load();
    remember(at(100), 1000);
    remember(at(150), 3000);
    remember(at(150), 4000);
    expect(samples.map(({ commits }) => commits.commits)).toEqual([25, 0]);
    expect(samples.map(({ phases }) => phases.vote)).toEqual([10, null]);
    expect({ ...samples[0].lag }).toEqual({ 'node 1': 0, 'node 2': null });
  });

  it('keeps five minutes', () => {
    const { samples, remember } = load();
    for (let second = 1; second <= 1000; second++) remember(at(second), second * 1000);
    expect(samples).toHaveLength(301);
  });

  it('leaves a gap for a restart and for polls that failed', () => {
    const { samples, remember, lineOf } = load();
    remember(at(500), 1000);
    remember(at(3, 'b'), 2000);
    expect(samples).toHaveLength(0);
    remember(at(4, 'b'), 3000);
    remember(at(5, 'b'), 4000);
    remember(at(99, 'b'), 20_000);
    remember(at(100, 'b'), 21_000);
    expect(samples).toHaveLength(3);
    expect(lineOf(samples, 'commits', 'commits', 1, 61_000).replaceAll(/[\d. ]+/g, '')).toBe('MhLMh');
  });

  it('ends its scale at a round number', () => {
    const { ceiling } = load();
    expect([0, 1, 1.2, 3, 70, 100, 101].map(ceiling)).toEqual([1, 1, 2, 5, 100, 100, 200]);
  });
});
