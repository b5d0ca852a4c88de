import { HISTORY_SPAN } from '../history.ts';

/**
 * Rates from what /status has counted, and plots of them. `remember` keeps five minutes; a poll that failed, a restart
 * of the node or a page that was hidden leaves a gap in the lines.
 */
export const PLOT_SCRIPT = `
const SPAN = ${HISTORY_SPAN};
const GAP = 5000;
const CONFLICTS = {
  client_aborted: 'open transaction', prepared_aborted: 'prepared here', replay_refused: 'from another node',
  replay_deadlock: 'deadlock, repeated', constraint: 'key or reference',
};
const samples = [];
let base = null;

function remember(status, now) {
  const before = base;
  const { totals, startedAt } = status;
  base = { totals, startedAt, now };
  while (samples.length > 0 && samples[0].now < now - SPAN) samples.shift();
  if (before === null || before.startedAt !== startedAt || now <= before.now || now - before.now > GAP) return;
  const seconds = (now - before.now) / 1000;
  const each = (names, value) => Object.fromEntries(names.map((name) => [name, value(name)]));
  samples.push({
    now,
    commits: { commits: (totals.transactions.committed - before.totals.transactions.committed) / seconds },
    conflicts: each(Object.keys(totals.conflicts), (kind) => (totals.conflicts[kind] - before.totals.conflicts[kind]) / seconds),
    phases: each(Object.keys(totals.phases), (phase) => {
      const [from, to] = [before.totals.phases[phase], totals.phases[phase]];
      return to.count === from.count ? null : (to.seconds - from.seconds) / (to.count - from.count) * 1000;
    }),
    lag: Object.fromEntries(status.nodes.map(({ id, lag }) => ['node ' + id, lag])),
  });
}

/** The end of the scale: 1, 2 or 5 times a power of ten. */
function ceiling(value) {
  if (!(value > 1)) return 1;
  const power = 10 ** Math.floor(Math.log10(value));
  return [1, 2, 5, 10].map((factor) => factor * power).find((end) => end >= value);
}

/** Where a value is unknown the line is broken; one that stands alone is a dot. */
function lineOf(list, kind, name, end, now) {
  let line = '';
  let last = null;
  for (const sample of list) {
    const value = sample[kind][name];
    if (value === null || value === undefined) { last = null; continue; }
    const x = (600 - (now - sample.now) / SPAN * 600).toFixed(1);
    const y = (98 - value / end * 96).toFixed(1);
    line += last !== null && sample.now - last <= GAP ? 'L' + x + ' ' + y : 'M' + x + ' ' + y + 'h0';
    last = sample.now;
  }
  return line;
}

const amount = (value) => value.toLocaleString('en', { maximumFractionDigits: value < 10 ? 1 : 0 });

function makePlot(kind, title, unit, label) {
  const figure = document.getElementById('plot').content.firstElementChild.cloneNode(true);
  const [caption, scale, svg, legend] = ['figcaption', '.scale span', 'svg', '.legend'].map((part) => figure.querySelector(part));
  const pattern = svg.firstElementChild;
  const lines = new Map();
  caption.textContent = title;
  svg.replaceChildren();
  document.getElementById('plots').append(figure);
  return (now) => {
    const newest = samples.length === 0 ? {} : samples[samples.length - 1][kind];
    const names = Object.keys(newest);
    for (const [name, { path, item }] of lines) {
      if (names.includes(name)) continue;
      path.remove();
      item.remove();
      lines.delete(name);
    }
    const known = samples.flatMap((sample) => names.map((name) => sample[kind][name] ?? 0));
    const end = ceiling(Math.max(0, ...known));
    scale.textContent = 'up to ' + amount(end) + ' ' + unit;
    names.forEach((name, i) => {
      if (!lines.has(name)) {
        const made = { path: pattern.cloneNode(), item: document.createElement('li') };
        made.path.setAttribute('class', 'c' + i % 7);
        made.item.className = 'c' + i % 7;
        svg.append(made.path);
        legend.append(made.item);
        lines.set(name, made);
      }
      const { path, item } = lines.get(name);
      path.setAttribute('d', lineOf(samples, kind, name, end, now));
      item.textContent = label(name) + ': ' + (newest[name] === null ? 'none' : amount(newest[name]) + ' ' + unit);
    });
  };
}
`;
