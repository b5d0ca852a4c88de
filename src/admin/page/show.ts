/** Polls /status once a second while the page can be seen, and shows the answer. */
export const SHOW_SCRIPT = `
const MOST = 20;
const $ = (id) => document.getElementById(id);
const number = (value) => value === null ? 'unknown' : value.toLocaleString('en');
const megabytes = (bytes) => Math.round(bytes / 1e6).toLocaleString('en') + ' MB';
const plural = (count, noun) => number(count) + ' ' + noun + (count === 1 ? '' : 's');
const age = (ms) => ms < 60000 ? Math.round(ms / 1000) + ' s' : ms < 7200000 ? Math.floor(ms / 60000) + ' min' : Math.floor(ms / 3600000) + ' h';
const time = (at) => new Date(at).toLocaleString();

/** What stays the same is not touched: it may be selected, or being read out. */
function setText(id, text) {
  if ($(id).textContent !== text) $(id).textContent = text;
}
const shown = new Map();
function hasChanged(id, value) {
  const key = JSON.stringify(value);
  if (shown.get(id) === key) return false;
  shown.set(id, key);
  return true;
}

function setCell(element, text, small) {
  element.textContent = text;
  if (!small) return;
  const print = document.createElement('small');
  print.textContent = small;
  element.append(' ', print);
}

/** Items are [text, small print]. */
function setList(id, items) {
  if (!hasChanged(id, items)) return;
  $(id).replaceChildren(...items.map(([text, small]) => {
    const li = document.createElement('li');
    setCell(li, text, small);
    return li;
  }));
}

/** Cells are [text, class, small print]. */
function setNodes(rows) {
  if (!hasChanged('nodes', rows)) return;
  $('nodes').replaceChildren(...rows.map((cells) => {
    const tr = document.createElement('tr');
    cells.forEach(([text, name, small], i) => {
      const cell = document.createElement(i === 0 ? 'th' : 'td');
      if (i === 0) cell.scope = 'row';
      setCell(cell, text, small);
      if (name) cell.className = name;
      tr.append(cell);
    });
    return tr;
  }));
}

function verdict(shade, state, reasons, since) {
  $('verdict').className = shade;
  setText('state', state);
  setText('reasons', reasons);
  setText('since', since);
}

function setAdvice(advice, calm) {
  setList('advice', advice.map((text) => [text]));
  setText('calm', advice.length === 0 ? calm : '');
}

const SHADES = { member: 'good', joining: 'soso', excluded: 'bad', unknown: '' };
function nodeRow(s, n) {
  const roles = [...(n.id === s.node ? ['this one'] : []), ...(n.id === s.leader ? ['leader'] : [])];
  const { version, postgresVersion, startedAt, maintenance, retainedWal = null, clients = [] } = n.report || {};
  const state = maintenance ? [n.state + ', in maintenance', 'soso'] : [n.state, SHADES[n.state]];
  const versions = 'pgmm ' + version + ', PostgreSQL ' + (postgresVersion || 'unknown');
  return [
    [String(n.id), '', roles.join(', ')],
    n.reachable ? state : [n.state + ', no answer', 'bad'],
    [number(n.lag)], [number(n.committed), 'more'],
    version ? [versions, 'more', 'since ' + time(startedAt)] : ['unknown', 'more'],
    [retainedWal === null ? 'unknown' : megabytes(retainedWal), 'more'],
    [n.client || 'not configured', '', clients.slice(0, 5).map((c) => c.sessions + ' from ' + c.address).join(', ')],
  ];
}

function work(s) {
  const { catchUp, reclone, jobs } = s;
  return [
    ...(catchUp ? [[
      'Catching up: ' + number(catchUp.remaining) + ' log entries remaining',
      Math.round(catchUp.entriesPerSecond) + ' a second, ' + (catchUp.secondsLeft === null ? 'no estimate yet' : 'about ' + age(catchUp.secondsLeft * 1000) + ' left'),
    ]] : []),
    ...(reclone ? [[
      "Copy of another node's data: " + reclone.state,
      megabytes(reclone.bytes) + ' of about ' + megabytes(reclone.total) + (reclone.donor === null ? '' : ' from node ' + reclone.donor) + (reclone.problem ? ': ' + reclone.problem : ''),
    ]] : []),
    ...(jobs || []).slice(0, MOST).map((job) => [
      job.statement.slice(0, 200),
      (job.goal === 'undo' ? 'being undone' : 'runs on every node') + ', database ' + job.database +
        job.nodes.map(({ node, error }) => error === null ? '; done on node ' + node : '; failed on node ' + node + ': ' + error).join(''),
    ]),
  ];
}

/** What is under way for less than a second is everyday work, and would only flicker. */
function doubt({ inDoubt, inDoubtCounts }) {
  const late = inDoubt.filter(({ ageMs }) => ageMs >= 1000);
  return [
    ...late.map((t) => [t.gid, t.state + ' for ' + age(t.ageMs) + ', from node ' + t.origin + ', database ' + t.database + '; waits for ' + t.waitsFor.join(', ')]),
    ...(late.length > 0 && inDoubtCounts.undecided > late.length ? [['and ' + number(inDoubtCounts.undecided - late.length) + ' that are newer']] : []),
    ...(inDoubtCounts.decided > 100 ? [[number(inDoubtCounts.decided) + ' are decided but not committed here']] : []),
  ];
}

/** A witness has no clients, and so no list. */
function conflicts(s) {
  return (s.conflicts || []).slice(0, MOST).map(({ database, table, count, last }) =>
    [table + ' in ' + database,
      'clients of this node lost ' + plural(count, 'conflict') + ', the last at ' + time(last)]);
}

const EVENTS = {
  admitted: (node) => 'Node ' + node + ' became a member',
  excluded: (node) => 'Node ' + node + ' was excluded',
  leader: (node) => 'Node ' + node + ' leads',
  'no-leader': () => 'There is no leader',
  writable: () => 'This node accepts writes',
  unwritable: () => 'This node refuses writes',
};

function facts(s) {
  return [
    ['pgmm ' + s.version, 'since ' + time(s.startedAt) + ', ' + plural(s.clients, 'client')],
    ['PostgreSQL is ' + s.postgres.state, s.postgres.address],
    [s.leader === null ? 'No leader' : 'Node ' + s.leader + ' leads', 'this node is ' + s.role + ' in term ' + s.term + '; ' + number(s.log.committed) + ' of ' + number(s.log.last) + ' log entries decided'],
    ...(s.witnesses || []).map((w) => ['Witness ' + w.id, w.reachable ? 'reachable' : 'no answer']),
    ...(s.links || []).map((l) => ['Link to node ' + l.id + (l.encrypted ? ' is encrypted' : ' is not encrypted'), l.problem || '']),
    ...(s.referee ? [['Referee is ' + s.referee.state, s.referee.server + (s.referee.problem ? ': ' + s.referee.problem : '')]] : []),
    ...(s.bypasses.last ? [[plural(s.bypasses.count, 'write') + ' bypassed the proxy', 'last at ' + time(s.bypasses.last.at) + ' in database ' + s.bypasses.last.database]] : []),
    ...s.bypasses.unseen.map((u) => ['Possible writes bypassing the proxy', 'database ' + u.database + ', before ' + time(u.at)]),
  ];
}

const or = (items, empty) => items.length ? items : [[empty]];
function show(s) {
  document.title = (s.writable ? '' : '(!) ') + s.cluster + ' / node ' + s.node;
  setText('title', 'Cluster ' + s.cluster + ', node ' + s.node);
  const shade = !s.writable ? 'bad' : s.advice.length ? 'soso' : 'good';
  verdict(shade, 'Writes are ' + (s.writable ? 'accepted' : 'refused') + ': ' + s.headcount, s.reasons.join(' '), '');
  setAdvice(s.advice, s.writable ? 'Nothing.' : 'Wait: this node should recover automatically. If it does not, read its log.');
  setNodes(s.nodes.map((n) => nodeRow(s, n)));
  setList('work', or(work(s), 'Nothing.'));
  setList('doubt', or(doubt(s), 'None for more than a second.'));
  setList('conflicts', or(conflicts(s), 'None since this proxy started.'));
  setList('events', or(s.events.map((e) => [EVENTS[e.kind](e.node) + (e.reason ? ': ' + e.reason : ''), time(e.at)]), 'None.'));
  setList('facts', facts(s));
}

const plots = [
  makePlot('commits', 'Commits of clients of this node', 'a second', (name) => name),
  makePlot('conflicts', 'Aborts by conflict', 'a second', (name) => CONFLICTS[name] || name),
  makePlot('phases', 'Mean time of each phase of a commit', 'ms', (name) => name),
  makePlot('lag', 'Log entries that each node is behind', 'behind', (name) => name),
];
let answered = Date.now();
let timer;
let isAsking = false;
async function poll() {
  clearTimeout(timer);
  if (document.hidden || isAsking) return;
  isAsking = true;
  try {
    const path = base === null ? 'status?brief&history' : 'status?brief';
    const response = await fetch(path, { signal: AbortSignal.timeout(3000) });
    if (!response.ok) throw new Error(await response.text());
    const status = await response.json();
    answered = Date.now();
    const now = performance.now();
    for (const past of status.history || []) remember({ ...past, startedAt: status.startedAt }, now - past.ageMs);
    remember(status, now);
    show(status);
    document.body.className = '';
  } catch (error) {
    document.body.className = 'old';
    verdict('bad', 'This node does not answer', 'pgmm is not running, or the network to it is down. The information below is out of date.', 'Last answer ' + age(Date.now() - answered) + ' ago (' + error.message + ')');
    setAdvice(['Start pgmm on this node, and read its log if it stops again.', "Open the status page of another node: it says whether the cluster goes on."], '');
  }
  isAsking = false;
  for (const draw of plots) draw(performance.now());
  timer = setTimeout(poll, 1000);
}
document.addEventListener('visibilitychange', poll);
poll();
`;
