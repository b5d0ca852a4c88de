import { median } from '../latency.ts';
import { aligned } from '../report.ts';
import { box, picture, text } from '../svg.ts';
import type { SystemName } from './systems.ts';
import type { Write } from './writers.ts';

export interface FaultResult {
  readonly system: SystemName;
  /** The fault and the role of its victim. */
  readonly title: string;
  /** How long the fault lasted. */
  readonly seconds: number;
  readonly writes: readonly Write[];
  readonly errors: number;
  /** The clients of the affected node, and the seconds from the fault's end until its next write. */
  readonly victim?: { readonly errors: number; readonly backAfter: number } | undefined;
  /** The longest write on the other nodes, in seconds, of those that began after the fault's end. */
  readonly duringReturn?: number | undefined;
}

/** The seconds that are measured before a fault, and that a system gets to react. */
export const BEFORE = 5;
const REACTION = 5;

function figuresOf({ writes, seconds, errors, victim, duringReturn }: FaultResult): string[] {
  const medianOf = (chosen: readonly Write[]): string =>
    chosen.length === 0 ? 'none' : median(chosen.map(([, duration]) => duration)).toFixed(1);
  const times = [0, ...writes.map(([second]) => second).filter((second) => second > 0), seconds];
  // A fault may stop only the clients of one node, which leaves no gap between the commits of all clients.
  const waits = writes.filter(([second]) => second > 0).map(([, duration]) => duration / 1000);
  const pause = Math.max(...waits, ...times.slice(1).map((second, index) => second - times[index]));
  const [before, after] = [writes.filter(([second]) => second < 0), writes.filter(([second]) => second > REACTION)];
  const afterwards = [victim?.errors.toString(), victim?.backAfter.toFixed(1), duringReturn?.toFixed(2)];
  return [medianOf(before), medianOf(after), pause.toFixed(1), String(errors), ...afterwards.map((one) => one ?? '')];
}

export function tableOf(results: readonly FaultResult[]): string {
  const head = ['fault', 'system', 'median before, ms', `after ${REACTION} s, ms`, 'longest pause, s', 'errors'];
  head.push("victim's errors", 'back after, s', 'longest write then, s');
  return aligned([head, ...results.map((one) => [one.title, one.system, ...figuresOf(one)])]).join('\n');
}

const COLOURS: Readonly<Record<SystemName, string>> = { pgmm: '#2f6fb0', patroni: '#e08a1e', 'any-1': '#3f9b5f' };
const TOP = 30;
const PANEL = { width: 400, height: 160 };
const AREA = { left: 56, top: 30, width: 324, height: 105 };
const TICKS = { '1 ms': 1, '10 ms': 10, '100 ms': 100, '1 s': 1000, '10 s': 10_000 };

function drawPanel(results: readonly FaultResult[], place: number): string[] {
  const left = (place % 2) * PANEL.width + AREA.left;
  const top = TOP + Math.floor(place / 2) * PANEL.height + AREA.top;
  const seconds = Math.max(...results.map((one) => one.seconds));
  const x = (second: number): number => Math.round(left + (AREA.width * (second + BEFORE)) / (seconds + BEFORE));
  const y = (duration: number): number => Math.round(top + AREA.height * (1 - Math.log10(Math.max(duration, 1)) / 4));
  const step = seconds > 25 ? 10 : 5;
  return [
    text(left, top - 10, results[0].title, ' font-weight="bold"'),
    ...Object.entries(TICKS).flatMap(([label, tick]) => [
      box(left, y(tick), AREA.width, 1, '#ddd'),
      text(left - 6, y(tick) + 4, label, ' text-anchor="end"'),
    ]),
    box(x(0), top, 1, AREA.height, '#c0392b'),
    ...Array.from({ length: Math.floor(seconds / step) + 1 }, (_, i) =>
      text(x(i * step), top + AREA.height + 16, `${i * step} s`, ' text-anchor="middle"'),
    ),
    ...results.map(({ system, writes }) => {
      const dots = [...new Set(writes.map(([second, duration]) => `M${x(second)} ${y(duration)}h0`))].join('');
      return `<path stroke="${COLOURS[system]}" stroke-width="3" stroke-linecap="round" d="${dots}"/>`;
    }),
  ];
}

/** Draws one panel for each fault as SVG, with a dot for each write. */
export function plotFaults(results: readonly FaultResult[]): string {
  const panels = [...new Set(results.map(({ title }) => title))].map((one) =>
    results.filter(({ title }) => title === one),
  );
  return picture(2 * PANEL.width, TOP + Math.ceil(panels.length / 2) * PANEL.height, [
    ...Object.entries(COLOURS).flatMap(([name, colour], i) => [
      box(AREA.left + 90 * i, 10, 12, 12, colour),
      text(AREA.left + 90 * i + 16, 20, name),
    ]),
    text(PANEL.width + AREA.left, 20, 'Each dot is a write. The fault begins at 0 s.'),
    ...panels.flatMap(drawPanel),
  ]);
}
