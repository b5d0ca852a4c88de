// Computes rates from the counters in /status, and the lines that plot them.
/* exported remember, ceiling, lineOf */

/** @typedef {import('../../history.ts').Sample & { startedAt: string }} Counters */
/** @typedef {'commits' | 'conflicts' | 'phases' | 'lag'} PlotKind */
/** @typedef {Partial<Record<string, number | null>>} Values The value of each line of a plot. */
/** @typedef {{ now: number } & Record<PlotKind, Values>} Sample */

/** @type {typeof import('../../history.ts').HISTORY_SPAN} */
const SPAN = 300_000;
/** The maximum milliseconds between joined samples. A longer gap means that a poll failed or the page was hidden. */
const GAP = 5000;

/** @type {Sample[]} */
const samples = [];
/** @type {(Counters & { now: number }) | undefined} */
let lastCounters;

/**
 * @template T
 * @param {Record<string, T>} from
 * @param {Record<string, T>} to
 * @param {(from: T, to: T) => number | null} compute
 */
const compareEach = (from, to, compute) =>
  Object.fromEntries(Object.keys(to).map((name) => [name, compute(from[name], to[name])]));

/**
 * Adds a sample for the time since the last call, unless a restart of the node has reset its counters.
 * @type {(counters: Counters, now: number) => void}
 */
function remember({ totals, nodes, startedAt }, now) {
  const before = lastCounters;
  lastCounters = { totals, nodes, startedAt, now };
  while (samples.length > 0 && samples[0].now < now - SPAN) samples.shift();
  if (before?.startedAt !== startedAt || now <= before.now || now - before.now > GAP) return;
  const seconds = (now - before.now) / 1000;
  samples.push({
    now,
    commits: { commits: (totals.transactions.committed - before.totals.transactions.committed) / seconds },
    conflicts: compareEach(before.totals.conflicts, totals.conflicts, (from, to) => (to - from) / seconds),
    phases: compareEach(before.totals.phases, totals.phases, (from, to) =>
      to.count === from.count ? null : ((to.seconds - from.seconds) / (to.count - from.count)) * 1000,
    ),
    lag: Object.fromEntries(nodes.map(({ id, lag }) => [`node ${id}`, lag])),
  });
}

/**
 * Rounds a value up to 1, 2 or 5 times a power of ten, for the maximum of a scale.
 * @param {number} value
 */
function ceiling(value) {
  if (!(value > 1)) return 1;
  const power = 10 ** Math.floor(Math.log10(value));
  return power * ([1, 2, 5].find((factor) => factor * power >= value) ?? 10);
}

/**
 * Returns an SVG path. An unknown value interrupts the line, and an isolated value is a dot.
 * @type {(list: Sample[], kind: PlotKind, name: string, end: number, now: number) => string}
 */
function lineOf(list, kind, name, end, now) {
  let line = '';
  let last = -Infinity;
  for (const sample of list) {
    const value = sample[kind][name];
    if (typeof value !== 'number') {
      last = -Infinity;
      continue;
    }
    const x = (600 - ((now - sample.now) / SPAN) * 600).toFixed(1);
    const y = (98 - (value / end) * 96).toFixed(1);
    line += sample.now - last <= GAP ? `L${x} ${y}` : `M${x} ${y}h0`;
    last = sample.now;
  }
  return line;
}
