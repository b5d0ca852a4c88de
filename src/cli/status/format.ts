import type { ClusterStatus, FollowerStatus, NodeStatus, StatusAnswer } from '../../admin/status.ts';
import { isFollower } from '../../admin/diagnosis/facts.ts';
import type { Finding } from '../../admin/diagnosis/finding.ts';
import { commandLines, named } from '../../admin/diagnosis/text.ts';
import { serverState } from '../../admin/diagnosis/server.ts';
import { headcount } from '../../admin/votes.ts';
import { describeBuild } from '../../cluster/build.ts';

/** Formats the status of one node as lines of text for the operator. */
export function formatStatus(status: ClusterStatus & Pick<StatusAnswer, 'findings'>): string[] {
  const { cluster, node, term, leader, log, postgres, clients, bypasses, inDoubt, nodes } = status;
  const leads = leader === null ? 'no leader' : `node ${leader} leads`;
  const { findings, clusterProtocolVersion, followers = [] } = status;
  return [
    `node ${node} of cluster "${cluster}" (${headcount(status)}): ${describeService(status)}`,
    `  decision log   ${describeRole(status)}, term ${term}, ${leads}; ${log.committed} entries decided`,
    `  pgmm           ${describeBuild(status)}; the cluster uses protocol ${clusterProtocolVersion}`,
    '  PostgreSQL     ' +
      (postgres.address === 'none' ? 'none' : `${serverState(status)} (${postgres.address}), ${clients} clients`),
    ...describeLease(status.lease).map((line) => `  write lease    ${line}`),
    ...describeVotes(status).map((line) => `  votes          ${line}`),
    ...status.witnesses.map(describeWitness),
    ...describeLinks(status.links).map((line) => `  links          ${line}`),
    ...(status.insecurePeers ?? []).map(
      (id) => `  security       node ${id} runs an older proxy with known gaps: upgrade it`,
    ),
    ...(status.referee === null ? [] : [`  referee        ${describeReferee(status.referee)}`]),
    ...(bypasses.last === null ? [] : [`  bypassed       ${describeBypasses(bypasses.count, bypasses.last)}`]),
    ...bypasses.unseen.map((one) => `  bypassed       ${describeUnseen(one)}`),
    ...describeComparison(status.comparison),
    ...(status.catchUp === null ? [] : [`  catching up    ${describeCatchUp(status.catchUp)}`]),
    ...(status.reclone === null ? [] : [`  copy of data   ${describeReclone(status.reclone)}`]),
    ...aligned([
      ['', 'node', 'state', 'epoch', 'reachable', 'committed', 'behind', ...REPORT_COLUMNS],
      ...nodes.map((one) => ['', ...describeNode(one, leader !== null), ...describeReport(one)]),
      ...followers.map((one) => ['', ...describeFollower(one, leader !== null), ...describeReport(one)]),
    ]),
    ...(status.jobs ?? []).map(describeJob),
    ...(status.largeTransactions ?? []).map(describeLarge),
    ...describeAllInDoubt(inDoubt.filter(({ ageMs }) => ageMs >= IN_DOUBT_AFTER_MS)),
    ...findings.flatMap(formatFinding),
  ];
}

function describeService(status: ClusterStatus & Pick<StatusAnswer, 'findings'>): string {
  const { writable, notFollowing, reasons, postgres, findings } = status;
  if (writable) return 'accepts writes';
  if (notFollowing?.length === 0) return 'is a follower, and serves reads';
  const cause = postgres.address === 'none' ? undefined : findings.at(0)?.headline;
  const refusal = isFollower(status) ? 'is a follower, and is not ready for readers' : 'does not accept writes';
  return `${refusal}: ${cause ?? (notFollowing ?? reasons).join('; ')}`;
}

/** Avoids Raft's name for a voter that does not lead, which also names a kind of node. */
function describeRole(status: ClusterStatus): string {
  if (isFollower(status)) return 'no vote';
  return status.role === 'follower' ? 'voter' : status.role;
}

export function formatFinding(finding: Finding): string[] {
  const { severity, headline, code, explanation } = finding;
  return [
    `  ${severity.toUpperCase().padEnd(15)}${headline} [${code}]`,
    `  to do          ${explanation}`,
    ...commandLines(finding).map((line) => `                 ${line}`),
  ];
}

function describeLease(lease: ClusterStatus['lease']): string[] {
  if (lease === undefined || lease.holder === null) return [];
  const waiting = lease.transactions.filter(({ state }) => state === 'waiting').length;
  const long = lease.transactions.length - waiting;
  return [`held by node ${lease.holder}; transactions here: ${waiting} waiting, ${long} long`];
}

/** The maximum number of in-doubt transactions to print. The /status endpoint lists all of them. */
const MAX_PRINTED_IN_DOUBT = 20;
/** The age from which a transaction is listed as in doubt. A younger one is an ordinary commit in progress. */
const IN_DOUBT_AFTER_MS = 1000;

function describeAllInDoubt(inDoubt: ClusterStatus['inDoubt']): string[] {
  if (inDoubt.length === 0) return ['  no transaction in doubt'];
  const oldest = [...inDoubt].sort((a, b) => b.ageMs - a.ageMs).slice(0, MAX_PRINTED_IN_DOUBT);
  const rest = inDoubt.length - oldest.length;
  return [
    `  ${inDoubt.length} in doubt${rest > 0 ? `, the oldest ${oldest.length} of them` : ''}:`,
    ...oldest.map(describeInDoubt),
  ];
}

function describeReclone({
  state,
  method,
  donor,
  bytes,
  total,
  problem,
}: NonNullable<ClusterStatus['reclone']>): string {
  const amount = `${megabytes(bytes)} of about ${megabytes(total)} MB`;
  switch (state) {
    case 'held':
      return `not started: ${problem}`;
    case 'copying':
      return `${method}, ${amount} from node ${donor}`;
    case 'finishing':
      return `${method}, received all ${megabytes(bytes)} MB from node ${donor}; preparing`;
    case 'complete':
      return `complete, ${megabytes(bytes)} MB from node ${donor}; about to be installed`;
    case 'failed':
      return `failed: ${problem}; will be retried`;
  }
}

function describeJob({ database, statement, goal, nodes }: NonNullable<ClusterStatus['jobs']>[number]): string {
  const done = nodes.filter(({ error }) => error === null).map(({ node }) => node);
  const failed = nodes
    .filter(({ error }) => error !== null)
    .map(({ node, error }) => `failed on node ${node}: ${error}`);
  const verb = goal === 'undo' ? 'being undone' : 'running on every node';
  const state = [verb, ...(done.length === 0 ? [] : [`done on ${named(done)}`]), ...failed].join('; ');
  return `  job            ${state} (database ${database}): ${statement.replaceAll(/\s+/g, ' ').slice(0, 200)}`;
}

function describeLarge(transaction: NonNullable<ClusterStatus['largeTransactions']>[number]): string {
  const { gid, xid, database, state, bytes, unreadWal, fetched } = transaction;
  const progress = [
    `${state}, ${megabytes(bytes)} MB`,
    ...(unreadWal === null ? [] : [`${megabytes(unreadWal)} MB of WAL to read`]),
    ...fetched.map((one) => `node ${one.node} has ${megabytes(one.bytes)} MB`),
  ];
  return `  large          transaction ${gid ?? xid} (database ${database}): ${progress.join('; ')}`;
}

const megabytes = (bytes: number): string => (bytes / 1e6).toFixed(0);

function describeVotes({ voiceless, voicelessPeers, unconfirmedCopies = [] }: ClusterStatus): string[] {
  return [
    ...(voiceless === null ? [] : [`this node's vote does not count: ${voiceless}`]),
    ...unconfirmedCopies.map((node) => `the vote of node ${node} does not count: its data_dir is not confirmed yet`),
    ...voicelessPeers
      .filter((node) => !unconfirmedCopies.includes(node))
      .map((node) => `the vote of node ${node} does not count: it has a new decision log, and must be admitted`),
  ];
}

const describeWitness = ({ id, reachable }: ClusterStatus['witnesses'][number]): string =>
  `  witness        node ${id}, ${reachable ? 'reachable' : 'unreachable'}`;

/**
 * Describes the encryption of the peer links. Certificate problems are listed too, because they would lock the node out
 * once TLS is required.
 */
function describeLinks(links: ClusterStatus['links']): string[] {
  const all = links.map(({ id, encrypted }) => `node ${id} ${encrypted ? 'encrypted' : 'unencrypted'}`).join(', ');
  return [...(links.length === 0 ? [] : [all]), ...links.flatMap(({ problem }) => problem ?? [])];
}

function describeReferee({ server, state, problem }: NonNullable<ClusterStatus['referee']>): string {
  return `${state === 'active' ? 'votes' : state} (${server})${problem === null ? '' : `: ${problem}`}`;
}

function describeComparison(comparison: ClusterStatus['comparison']): string[] {
  const { differences = [], skipped = [], completedAt = null } = comparison ?? {};
  const lines = differences.map(({ database, object, node, keys, concernsRoles }) => {
    if (concernsRoles && !object.endsWith('database')) return `  DIFFERS        from node ${node}: ${object}`;
    if (concernsRoles) return `  DIFFERS        from node ${node}: ${object} ${database}`;
    const { after = null, through = null } = keys ?? {};
    const bounds = [after && ` above (${after.join(', ')})`, through && ` up to (${through.join(', ')})`].join('');
    return `  DIFFERS        from node ${node}: ${object} of database ${database}${bounds && `, keys${bounds}`}`;
  });
  return [
    ...(completedAt === null ? [] : [`  compared       with the other members, last at ${completedAt}`]),
    ...skipped.map(({ database, object, reason }) => `  not compared   ${object} of database ${database}: ${reason}`),
    ...lines,
  ];
}

function describeBypasses(count: number, last: NonNullable<ClusterStatus['bypasses']['last']>): string {
  const { at, database, xid, tables } = last;
  return `${count} times, last at ${at}: transaction ${xid} in database ${database} on ${tables.join(', ')}`;
}

function describeUnseen({ database, from, at }: ClusterStatus['bypasses']['unseen'][number]): string {
  const where = from === null ? '' : ` from ${from} on`;
  const otherwise = from === null ? ', or the result was lost' : '';
  return `possibly: the WAL of database ${database} was removed${where} at ${at}, before it was checked${otherwise}`;
}

function describeCatchUp({
  remaining,
  done,
  entriesPerSecond,
  secondsLeft,
  bytes,
}: NonNullable<ClusterStatus['catchUp']>): string {
  const eta = secondsLeft === null ? 'no estimate yet' : `about ${Math.ceil(secondsLeft)} s left`;
  const read = `${(bytes / 1024 / 1024).toFixed(1)} MB read`;
  return `${remaining} entries remaining, ${done} done, ${Math.round(entriesPerSecond)} a second, ${read}, ${eta}`;
}

/** Without a leader, this node does not learn of exclusions or new entries, so states and lags are unknown. */
function describeNode(node: NodeStatus, hasLeader: boolean): string[] {
  const { id, epoch, reachable, committed, lag, report } = node;
  const state = hasLeader ? node.state : 'unknown';
  const shown = typeof report?.maintenance === 'string' ? `${state}, in maintenance` : state;
  const progress = reachable ? [committed, hasLeader ? lag : null] : [null, null];
  return [String(id), shown, String(epoch), reachable ? 'yes' : 'no', ...progress.map((one) => String(one ?? '?'))];
}

function describeFollower(follower: FollowerStatus, hasLeader: boolean): string[] {
  const { id, reachable, ready, committed, lag, lagMs, report } = follower;
  const problem = typeof report?.maintenance === 'string' ? 'in maintenance' : 'not ready';
  const state = reachable ? `follower, ${ready ? 'ready' : problem}` : 'follower';
  const behind = `${(reachable && hasLeader ? lag : null) ?? '?'}${lagMs === null ? '' : ` (${duration(lagMs)})`}`;
  return [String(id), state, '-', reachable ? 'yes' : 'no', String((reachable ? committed : null) ?? '?'), behind];
}

const duration = (ms: number): string => (ms < 10_000 ? `${ms} ms` : `${Math.round(ms / 1000)} s`);

const REPORT_COLUMNS = ['pgmm', 'protocol', 'PostgreSQL', 'WAL kept', 'clients'];

function describeReport({ report, protocolVersion }: NodeStatus | FollowerStatus): string[] {
  const protocol = String(protocolVersion ?? '?');
  if (report === undefined) return ['?', protocol, '?', '?', '?'];
  const { version, commit, postgresVersion, retainedWal, clients } = report;
  const shown = clients.slice(0, 3).map(({ address, sessions }) => `${sessions} from ${address}`);
  const more = clients.length > shown.length ? ', …' : '';
  const build = commit === undefined ? version : `${version}+${commit}`;
  return [build, protocol, postgresVersion ?? '?', `${megabytes(retainedWal)} MB`, (shown.join(', ') || 'none') + more];
}

function describeInDoubt({ gid, origin, database, state, ageMs, waitsFor }: ClusterStatus['inDoubt'][number]): string {
  const age = duration(ageMs);
  return `    ${gid}  ${state} for ${age}, from node ${origin}, database ${database}; waits for ${waitsFor.join(', ')}`;
}

function aligned(rows: readonly (readonly string[])[]): string[] {
  const widths = rows[0].map((_, column) => Math.max(...rows.map((row) => row[column].length)));
  return rows.map((row) =>
    row
      .map((cell, column) => cell.padEnd(widths[column]))
      .join('  ')
      .trimEnd(),
  );
}
