// Updates the document. Unchanged content is not replaced, because it may be selected or being read aloud.
/* exported setText, setList, setRows, setFindings */

/** @typedef {{ text: string, detail?: string | null, className?: string }} Item A list item or a table cell. */

/**
 * @template {Element} T
 * @param {ParentNode} parent
 * @param {string} selector
 * @param {new () => T} type
 */
function find(parent, selector, type) {
  const element = parent.querySelector(selector);
  if (!(element instanceof type)) throw new Error(`could not find element "${selector}"`);
  return element;
}

/** @param {string} id */
const byId = (id) => find(document, `#${id}`, HTMLElement);

/** @type {Map<string, string>} The content of each list and table as JSON, by element ID. */
const shown = new Map();

/** @type {(id: string, content: unknown) => boolean} */
function hasChanged(id, content) {
  const json = JSON.stringify(content);
  if (shown.get(id) === json) return false;
  shown.set(id, json);
  return true;
}

/** @type {(tag: keyof HTMLElementTagNameMap, item: Item) => HTMLElement} */
function render(tag, { text, detail, className }) {
  const element = document.createElement(tag);
  element.textContent = text;
  if (detail) element.append(' ', render('small', { text: detail }));
  if (className) element.className = className;
  return element;
}

/** @param {Item[]} cells */
function renderRow([first, ...rest]) {
  const header = render('th', first);
  header.setAttribute('scope', 'row');
  const row = document.createElement('tr');
  row.append(header, ...rest.map((cell) => render('td', cell)));
  return row;
}

/** @type {(id: string, text: string) => void} */
function setText(id, text) {
  if (byId(id).textContent !== text) byId(id).textContent = text;
}

/** @type {(id: string, items: Item[], ifEmpty?: string) => void} */
function setList(id, items, ifEmpty) {
  const list = items.length === 0 && ifEmpty !== undefined ? [{ text: ifEmpty }] : items;
  if (hasChanged(id, list)) byId(id).replaceChildren(...list.map((item) => render('li', item)));
}

/** @typedef {Omit<import('../../diagnosis/finding.ts').Finding, 'code' | 'nodes'>} ShownFinding */

/** @param {ShownFinding} finding */
function renderFinding({ severity, headline, explanation, commands }) {
  const item = render('li', { text: '', className: severity });
  item.append(render('strong', { text: headline }), render('p', { text: explanation }));
  for (const { node, line, condition } of commands) {
    const place = `On node ${node}${condition === null ? '' : `, ${condition}`}:`;
    item.append(render('small', { text: place }), render('code', { text: line }));
  }
  return item;
}

/** @param {readonly ShownFinding[]} findings */
function setFindings(findings) {
  if (hasChanged('advice', findings)) byId('advice').replaceChildren(...findings.map(renderFinding));
  setText('calm', findings.length === 0 ? 'Nothing.' : '');
}

/** @type {(id: string, rows: Item[][]) => void} */
function setRows(id, rows) {
  if (hasChanged(id, rows)) byId(id).replaceChildren(...rows.map(renderRow));
}
