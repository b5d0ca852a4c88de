// Draws the samples.
/* exported plots */

/** The number of line colors. The style sheet has the classes c0 to c6. */
const COLORS = 7;

/** @param {number} value */
const amount = (value) => value.toLocaleString('en', { maximumFractionDigits: value < 10 ? 1 : 0 });

/**
 * Adds a plot to the page, and returns the function that draws it.
 * @param {PlotKind} kind
 * @param {string} title
 * @param {string} unit
 * @param {Partial<Record<string, string>>} labels
 * @returns {(now: number) => void}
 */
function createPlot(kind, title, unit, labels = {}) {
  const figure = document.importNode(find(document, '#plot', HTMLTemplateElement).content, true);
  const scale = find(figure, '.scale span', HTMLElement);
  const legend = find(figure, '.legend', HTMLElement);
  const svg = find(figure, 'svg', SVGElement);
  const emptyPath = svg.removeChild(find(svg, 'path', SVGElement));
  find(figure, 'figcaption', HTMLElement).textContent = title;
  byId('plots').append(figure);
  /** @type {Map<string, { path: Element, item: Element }>} */
  const lines = new Map();

  /**
   * @param {string} name
   * @param {number} color
   */
  function addLine(name, color) {
    const path = svg.appendChild(document.importNode(emptyPath));
    const item = legend.appendChild(document.createElement('li'));
    for (const element of [path, item]) element.classList.add(`c${color}`);
    lines.set(name, { path, item });
    return { path, item };
  }

  return (now) => {
    const newest = samples.at(-1)?.[kind] ?? {};
    const names = Object.keys(newest);
    for (const [name, { path, item }] of lines) {
      if (names.includes(name)) continue;
      path.remove();
      item.remove();
      lines.delete(name);
    }
    const values = samples.flatMap((sample) => names.map((name) => sample[kind][name] ?? 0));
    const end = ceiling(Math.max(0, ...values));
    scale.textContent = `up to ${amount(end)} ${unit}`;
    for (const [i, name] of names.entries()) {
      const { path, item } = lines.get(name) ?? addLine(name, i % COLORS);
      const value = newest[name];
      path.setAttribute('d', lineOf(samples, kind, name, end, now));
      const absent = kind === 'lag' ? 'unknown' : 'none';
      item.textContent = `${labels[name] ?? name}: ${typeof value === 'number' ? `${amount(value)} ${unit}` : absent}`;
    }
  };
}

const plots = [
  createPlot('commits', 'Commits of clients of this node', 'a second'),
  createPlot('conflicts', 'Aborts by conflict', 'a second', {
    client_aborted: 'open transaction',
    prepared_aborted: 'prepared here',
    replay_refused: 'from another node',
    replay_deadlock: 'deadlock, repeated',
    constraint: 'key or reference',
  }),
  createPlot('phases', 'Mean time of each phase of a commit', 'ms'),
  createPlot('lag', 'Log entries that each node is behind', 'behind'),
];
