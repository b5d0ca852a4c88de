import { median } from './latency.ts';
import type { Result } from './report.ts';
import { box, picture, text } from './svg.ts';

/** The steps of a write in order, with their colours. */
const STEPS = [
  ['statement', '#9aa5b1'],
  ['prepare, decode', '#2f6fb0'],
  ['group, replay, vote', '#e08a1e'],
  ['decision', '#3f9b5f'],
  ['commit', '#8a5fb5'],
] as const;

const WIDTH = 760;
const LABELS = 190;
const BAR = 490;
const ROW = 30;
const TOP = 36;

interface Bar {
  readonly label: string;
  /** Mean milliseconds of each step. */
  readonly steps: readonly number[];
}

function barsOf(results: readonly Result[]): Bar[] {
  return results.flatMap(({ workload, clients, series }) => {
    const runs = series.one?.filter(({ phases }) => 'total' in phases) ?? [];
    if (runs.length === 0) return [];
    const phase = (name: string): number => median(runs.map(({ phases }) => phases[name]));
    const whole = median(runs.map(({ tps }) => (1000 * clients) / tps));
    const steps = [whole - phase('total'), Math.max(phase('prepare'), phase('decode'))];
    steps.push(phase('vote'), phase('precommit'), phase('commit'));
    return [{ label: `${workload}, ${clients} client${clients === 1 ? '' : 's'}`, steps }];
  });
}

function drawBar({ label, steps }: Bar, row: number): string[] {
  const y = TOP + row * ROW;
  const whole = steps.reduce((sum, step) => sum + step, 0);
  const parts = [text(8, y + 16, label), text(LABELS + BAR + 8, y + 16, `${whole.toFixed(1)} ms`)];
  let x = LABELS;
  for (const [i, step] of steps.entries()) {
    const width = (BAR * step) / whole;
    parts.push(box(x, y, width, ROW - 6, STEPS[i][1]));
    if (width > 26) parts.push(text(x + width / 2, y + 16, step.toFixed(1), ' text-anchor="middle" fill="#fff"'));
    x += width;
  }
  return parts;
}

/** Draws the time of each step of a write on one node as SVG, with a bar for each workload and number of clients. */
export function plotPhases(results: readonly Result[]): string {
  const bars = barsOf(results);
  const height = TOP + bars.length * ROW + 4;
  let x = LABELS;
  const legend = STEPS.flatMap(([name, colour]) => {
    const parts = [box(x, 10, 12, 12, colour), text(x + 16, 20, name)];
    x += 34 + 6.2 * name.length;
    return parts;
  });
  return picture(WIDTH, height, [...legend, ...bars.flatMap(drawBar)]);
}
