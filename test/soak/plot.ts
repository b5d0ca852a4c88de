import { box, picture, text } from '../../bench/svg.ts';
import type { Point } from './growth.ts';
import type { Series } from './measures.ts';

const NODE_COLOURS = ['#2f6fb0', '#e08a1e', '#3f9b5f'];
const FAULT_COLOUR = '#c0392b';
const TOP = 50;
const PANEL = { width: 400, height: 180 };
const AREA = { left: 50, top: 30, width: 330, height: 120 };

export interface Plot {
  readonly caption: string;
  readonly minutes: number;
  readonly faultMinutes: readonly number[];
  readonly series: readonly Series[];
}

/** Round numbers from zero to the first that is at least `most`. */
function linearTicks(most: number): number[] {
  const power = 10 ** Math.floor(Math.log10(most / 5));
  const step = power * ([1, 2, 5].find((factor) => 5 * factor * power >= most) ?? 10);
  return Array.from({ length: Math.ceil(most / step) + 1 }, (_, i) => Number((i * step).toPrecision(3)));
}

const powersOfTen = (most: number): number[] =>
  Array.from({ length: Math.floor(Math.log10(most)) + 2 }, (_, i) => 10 ** i);

function drawPanel(
  { title, nodes, isLogarithmic = false }: Series,
  place: number,
  { minutes, faultMinutes }: Plot,
): string[] {
  const left = (place % 2) * PANEL.width + AREA.left;
  const bottom = TOP + Math.floor(place / 2) * PANEL.height + AREA.top + AREA.height;
  const most = nodes.flat().reduce((greatest, { value }) => Math.max(greatest, value), 1);
  const ticks = isLogarithmic ? powersOfTen(most) : linearTicks(most);
  const scale = (value: number): number => (isLogarithmic ? Math.log10(Math.max(value, 1)) : value);
  const x = (minute: number): number => Math.round(left + (AREA.width * minute) / minutes);
  const y = (value: number): number => Math.round(bottom - (AREA.height * scale(value)) / scale(ticks.at(-1)!));
  const path = (points: readonly Point[]): string =>
    points.map(({ minute, value }) => `${x(minute)},${y(value)}`).join(' ');
  return [
    text(left, bottom - AREA.height - 10, title, ' font-weight="bold"'),
    ...ticks.map((tick) => box(left, y(tick), AREA.width, 1, '#ddd')),
    ...ticks.map((tick) => text(left - 6, y(tick) + 4, String(tick), ' text-anchor="end"')),
    ...linearTicks(minutes)
      .filter((tick) => tick <= minutes)
      .map((tick) => text(x(tick), bottom + 18, `${tick} min`, ' text-anchor="middle"')),
    `<path stroke="${FAULT_COLOUR}" d="${faultMinutes.map((minute) => `M${x(minute)} ${bottom}v5`).join('')}"/>`,
    ...nodes
      .map((points, i) => `<polyline fill="none" stroke="${NODE_COLOURS[i]}" points="${path(points)}"/>`)
      .reverse(),
  ];
}

/** Draws one panel for each measure, as SVG. */
export function plotSoak(plot: Plot): string {
  const legend = [...NODE_COLOURS.map((colour, i) => [`node ${i + 1}`, colour]), ['fault', FAULT_COLOUR]];
  return picture(2 * PANEL.width, TOP + Math.ceil(plot.series.length / 2) * PANEL.height, [
    text(AREA.left, 20, plot.caption),
    ...legend.flatMap(([name, colour], i) => [
      box(AREA.left + 80 * i, 30, 12, 12, colour),
      text(AREA.left + 80 * i + 16, 40, name),
    ]),
    ...plot.series.flatMap((series, place) => drawPanel(series, place, plot)),
  ]);
}
