// Turns an answer of /status into the page's text.
/* exported dataNodes, showStatus, showFailure, showUnknown */

/** @typedef {import('../../status.ts').StatusAnswer} Status */
/** @typedef {import('../../status.ts').FollowerStatus} Follower */
/** @typedef {Status['nodes'][number] | Follower} DataNode */

const MAX_ITEMS = 20;
const SHADES = { member: 'good', follower: 'good', joining: 'soso', excluded: 'bad', unknown: '' };

/** @param {number | null} value */
const number = (value) => (value === null ? 'unknown' : value.toLocaleString('en'));
/** @param {number} bytes */
const megabytes = (bytes) => `${number(Math.round(bytes / 1e6))} MB`;
/** @type {(count: number, noun: string) => string} */
const plural = (count, noun) => `${number(count)} ${noun}${count === 1 ? '' : 's'}`;
/** @param {string} at */
const time = (at) => new Date(at).toLocaleString();
/** @type {(text: string, reason: string | null) => string} */
const withReason = (text, reason) => (reason ? `${text}: ${reason}` : text);

/** @param {number} ms */
function age(ms) {
  if (ms < 60_000) return `${Math.round(ms / 1000)} s`;
  return ms < 7_200_000 ? `${Math.floor(ms / 60_000)} min` : `${Math.floor(ms / 3_600_000)} h`;
}

/** @type {(status: Status) => DataNode[]} */
const dataNodes = ({ nodes, followers = [] }) => [...nodes, ...followers];

/** @type {(status: Status, node: DataNode) => Item} */
function stateCell({ leader, findings }, node) {
  const { id, reachable, report } = node;
  // Without a leader, this node does not learn of exclusions.
  const state = 'ready' in node ? 'follower' : leader === null ? 'unknown' : node.state;
  const problem = findings.find(({ severity, nodes }) => severity !== 'notice' && nodes.includes(id));
  if (!reachable) return { text: `${state}, no answer`, className: 'bad' };
  if (problem)
    return {
      text: state,
      detail: problem.code,
      className: problem.severity === 'critical' || state === 'excluded' ? 'bad' : 'soso',
    };
  if (report?.maintenance) return { text: `${state}, in maintenance`, className: 'soso' };
  if ('ready' in node && !node.ready) return { text: `${state}, not ready`, className: 'soso' };
  return { text: state, className: SHADES[state] };
}

/** @type {(status: Status, node: DataNode) => Item} */
function lagCell({ leader }, node) {
  const text = number(node.reachable && leader !== null ? node.lag : null);
  const ms = 'ready' in node ? node.lagMs : null;
  return ms === null ? { text } : { text, detail: ms < 1000 ? `${ms} ms` : age(ms) };
}

/** @type {(status: Status, node: DataNode) => Item[]} */
function nodeRow(status, node) {
  const { id, report } = node;
  const roles = [...(id === status.node ? ['this one'] : []), ...(id === status.leader ? ['leader'] : [])];
  const versions = report && `pgmm ${report.version}, PostgreSQL ${report.postgresVersion || 'unknown'}`;
  const clients = report?.clients.slice(0, 5).map(({ sessions, address }) => `${sessions} from ${address}`);
  return [
    { text: String(id), detail: roles.join(', ') },
    stateCell(status, node),
    lagCell(status, node),
    { text: number(node.reachable ? node.committed : null), className: 'more' },
    { text: versions ?? 'unknown', detail: report && `since ${time(report.startedAt)}`, className: 'more' },
    { text: typeof report?.retainedWal === 'number' ? megabytes(report.retainedWal) : 'unknown', className: 'more' },
    { text: node.client ?? 'not configured', detail: clients?.join(', ') },
  ];
}

/** @type {(status: Status) => Generator<Item>} */
function* workItems({ catchUp, reclone, jobs = [], largeTransactions = [] }) {
  if (catchUp) {
    const left = catchUp.secondsLeft === null ? 'no estimate yet' : `about ${age(catchUp.secondsLeft * 1000)} left`;
    yield {
      text: `Catching up: ${number(catchUp.remaining)} log entries remaining`,
      detail: `${Math.round(catchUp.entriesPerSecond)} a second, ${left}`,
    };
  }
  if (reclone) {
    const donor = reclone.donor === null ? '' : ` from node ${reclone.donor}`;
    yield {
      text: `Copy of another node's data: ${reclone.state}`,
      detail: withReason(`${megabytes(reclone.bytes)} of about ${megabytes(reclone.total)}${donor}`, reclone.problem),
    };
  }
  for (const { gid, xid, database, state, bytes, unreadWal, fetched } of largeTransactions.slice(0, MAX_ITEMS)) {
    const unread = unreadWal === null ? [] : [`${megabytes(unreadWal)} of WAL to read`];
    const peers = fetched.map((one) => `node ${one.node} has ${megabytes(one.bytes)}`);
    yield {
      text: `Large transaction ${gid ?? String(xid)}`,
      detail: [`${state}, ${megabytes(bytes)}, database ${database}`, ...unread, ...peers].join('; '),
    };
  }
  for (const { statement, goal, database, nodes } of jobs.slice(0, MAX_ITEMS)) {
    const summary = `${goal === 'undo' ? 'being undone' : 'runs on every node'}, database ${database}`;
    const results = nodes.map(({ node, error }) =>
      error === null ? `done on node ${node}` : `failed on node ${node}: ${error}`,
    );
    yield { text: statement.slice(0, 200), detail: [summary, ...results].join('; ') };
  }
}

/** @type {(status: Status) => Generator<Item>} */
function* inDoubtItems({ inDoubt, inDoubtCounts: { undecided, decided } }) {
  // Every commit is in doubt for a moment, and listing those would make the page flicker.
  const late = inDoubt.filter(({ ageMs }) => ageMs >= 1000);
  for (const { gid, state, ageMs, origin, database, waitsFor } of late) {
    const summary = `${state} for ${age(ageMs)}, from node ${origin}, database ${database}`;
    yield { text: gid, detail: `${summary}; waits for ${waitsFor.join(', ')}` };
  }
  if (late.length > 0 && undecided > late.length)
    yield { text: `and ${number(undecided - late.length)} that are newer` };
  if (decided > 100) yield { text: `${number(decided)} are decided but not committed here` };
}

/** @type {(status: Status) => Item[]} */
function conflictItems({ conflicts = [] }) {
  return conflicts.slice(0, MAX_ITEMS).map(({ database, table, count, last }) => ({
    text: `${table} in ${database}`,
    detail: `clients of this node lost ${plural(count, 'conflict')}, the last at ${time(last)}`,
  }));
}

/** @type {(event: Status['events'][number]) => Item} */
function eventItem({ kind, node, reason, at }) {
  const texts = {
    admitted: `Node ${String(node)} became a member`,
    excluded: `Node ${String(node)} was excluded`,
    leader: `Node ${String(node)} leads`,
    'no-leader': 'There is no leader',
    writable: 'This node accepts writes',
    unwritable: 'This node refuses writes',
  };
  return { text: withReason(texts[kind], reason), detail: time(at) };
}

/** @type {(status: Status) => Generator<Item>} */
function* factItems(status) {
  const { version, startedAt, clients, postgres, leader, log, witnesses, links, referee, bypasses } = status;
  const { commit, protocolVersion } = status;
  const build = `pgmm ${version} (commit ${commit}, protocol ${protocolVersion})`;
  yield { text: build, detail: `since ${time(startedAt)}, ${plural(clients, 'client')}` };
  yield { text: `PostgreSQL: ${status.serverState}`, detail: postgres.address };
  const decided = `${number(log.committed)} of ${number(log.last)} log entries decided`;
  const role = status.notFollowing ? 'has no vote' : `is ${status.role === 'follower' ? 'a voter' : status.role}`;
  yield {
    text: leader === null ? 'No leader' : `Node ${leader} leads`,
    detail: `this node ${role} in term ${status.term}; ${decided}`,
  };
  for (const { id, reachable } of witnesses)
    yield { text: `Witness ${id}`, detail: reachable ? 'reachable' : 'no answer' };
  for (const { id, encrypted, problem } of links)
    yield { text: `Link to node ${id} is ${encrypted ? 'encrypted' : 'not encrypted'}`, detail: problem };
  if (referee) yield { text: `Referee is ${referee.state}`, detail: withReason(referee.server, referee.problem) };
  if (bypasses.last)
    yield {
      text: `${plural(bypasses.count, 'write')} bypassed the proxy`,
      detail: `last at ${time(bypasses.last.at)} in database ${bypasses.last.database}`,
    };
  for (const { database, at } of bypasses.unseen)
    yield { text: 'Possible writes bypassing the proxy', detail: `database ${database}, before ${time(at)}` };
}

/** @param {{ shade: string, state: string, reasons: string, since?: string }} verdict */
function setVerdict({ shade, state, reasons, since = '' }) {
  byId('verdict').className = shade;
  setText('state', state);
  setText('reasons', reasons);
  setText('since', since);
}

/** @type {Status | undefined} */
let lastStatus;

/** @param {Status} status */
function showStatus(status) {
  const { cluster, writable, notFollowing, findings } = status;
  const isReady = writable || notFollowing?.length === 0;
  const service = notFollowing
    ? `This follower ${isReady ? 'serves reads' : 'is not ready for readers'}`
    : `Writes are ${writable ? 'accepted' : 'refused'}`;
  const isWitness = status.postgres.address === 'none';
  lastStatus = status;
  document.body.className = '';
  document.title = `${isReady ? '' : '(!) '}${cluster} / node ${status.node}`;
  setText('title', `Cluster ${cluster}, node ${status.node}`);
  setVerdict({
    shade:
      !isReady || findings.some(({ severity }) => severity === 'critical')
        ? 'bad'
        : findings.length > 0
          ? 'soso'
          : 'good',
    state: `${service}: ${status.headcount}`,
    reasons: isWitness ? status.reasons.join(' ') : (findings.at(0)?.headline ?? ''),
  });
  setFindings(findings);
  const rows = dataNodes(status).map((node) => nodeRow(status, node));
  setRows('nodes', rows);
  setList('work', [...workItems(status)], 'Nothing.');
  setList('doubt', [...inDoubtItems(status)], 'None for more than a second.');
  setList('conflicts', conflictItems(status), 'None since this proxy started.');
  setList('events', status.events.map(eventItem), 'None.');
  setList('facts', [...factItems(status)]);
}

/** Withdraws what the last answer said about the present. Events and conflicts remain, because they are history. */
function forgetStatus() {
  document.body.className = 'old';
  if (lastStatus === undefined) return;
  const status = lastStatus;
  document.title = `(?) ${status.cluster} / node ${status.node}`;
  const rows = dataNodes(status).map((node) =>
    nodeRow(status, node).map(({ text, className }, column) => ({
      text: column === 0 ? text : 'unknown',
      className: className === 'more' ? className : '',
    })),
  );
  setRows('nodes', rows);
  for (const id of ['work', 'doubt', 'facts']) setList(id, [], 'Unknown.');
}

/** @type {(error: unknown, msSinceAnswer: number) => void} */
function showFailure(error, msSinceAnswer) {
  forgetStatus();
  setVerdict({
    shade: 'bad',
    state: 'This node does not answer',
    reasons: 'The state of the cluster is unknown.',
    since: `Last answer ${age(msSinceAnswer)} ago (${error instanceof Error ? error.message : String(error)})`,
  });
  setFindings([
    {
      severity: 'critical',
      headline: 'The proxy is stopped or hung, or the network to it is down',
      explanation: 'The status page of another node says whether the cluster still accepts writes.',
      commands: lastStatus ? [{ node: lastStatus.node, line: 'sudo pgmm status', condition: null }] : [],
    },
  ]);
}

function showUnknown() {
  forgetStatus();
  setVerdict({ shade: '', state: 'Querying this node', reasons: '' });
  setFindings([]);
  setText('calm', 'Unknown.');
}
