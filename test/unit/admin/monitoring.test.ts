import { readFileSync } from 'node:fs';
import { describe, expect, it } from 'vitest';
import { parse } from 'yaml';
import { Metrics } from '../../../src/admin/metrics.ts';

interface Rules {
  readonly groups: readonly { readonly rules: readonly { readonly alert: string; readonly expr: string }[] }[];
}
interface Dashboard {
  readonly panels: readonly { readonly title: string; readonly targets: readonly { readonly expr: string }[] }[];
}

const read = (path: string): string => readFileSync(new URL(`../../../${path}`, import.meta.url), 'utf8');

/** The names of all series in Prometheus. A histogram has three series. */
const series = new Set(
  (await new Metrics().registry.getMetricsAsJSON()).flatMap(({ name, type }) =>
    String(type) === 'histogram' ? ['bucket', 'sum', 'count'].map((part) => `${name}_${part}`) : [name],
  ),
);
const { panels } = JSON.parse(read('docker/grafana/dashboard.json')) as Dashboard;
const { groups } = parse(read('docker/prometheus/rules.yml')) as Rules;
const queries = [
  ...panels.flatMap(({ title, targets }) => targets.map(({ expr }) => [title, expr])),
  ...groups.flatMap(({ rules }) => rules.map(({ alert, expr }) => [alert, expr])),
];

describe('dashboard and alerts', () => {
  it.each(queries)('%s uses only existing metrics', (_title, expr) => {
    const names = expr.match(/\bpgmm_\w+/g) ?? [];
    expect(names.filter((name) => !series.has(name))).toEqual([]);
    if (names.length === 0) expect(expr).toMatch(/^up\{/);
  });

  it.each(queries)('%s uses only existing labels and values', async (_title, expr) => {
    const metrics = new Metrics();
    metrics.setMember(1, true);
    const { registry } = metrics;
    const own = (expr.match(/\bpgmm_\w+/g) ?? []).flatMap((name) => {
      const metric = registry.getSingleMetric(name.replace(/_(bucket|sum|count)$/, ''));
      return [
        ...(metric as unknown as { labelNames: string[] }).labelNames,
        ...(name.endsWith('_bucket') ? ['le'] : []),
      ];
    });
    const grouped = [...expr.matchAll(/\bby \((.*?)\)/g)].flatMap(([, labels]) => labels.split(', '));
    expect(grouped.filter((label) => !['job', 'instance', ...own].includes(label))).toEqual([]);
    for (const [, name, label, value] of expr.matchAll(/(pgmm_\w+)\{(\w+)!?="(.*?)"/g))
      expect(await registry.metrics()).toMatch(new RegExp(`^${name}\\{.*\\b${label}="${value}"`, 'm'));
  });

  it('documents every alert', () => {
    const page = read('docs/how-to/monitoring.md');
    for (const { alert } of groups.flatMap(({ rules }) => rules)) expect(page).toContain(`\`${alert}\``);
  });
});
