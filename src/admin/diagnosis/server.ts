/** Findings about this node's PostgreSQL server, and about its way back into the cluster. */
import { COPY_REQUESTED } from '../../runtime/command-text.ts';
import { plural } from '../../runtime/plural.ts';
import type { ClusterStatus } from '../status.ts';
import { diagnoseStall } from './catch-up.ts';
import { runHere } from './facts.ts';
import { command, finding, type Finding, type SuggestedCommand } from './finding.ts';
import { fresh, STALE_AFTER, type Failure } from './observations.ts';

/** The codes of a server that is stopped, shutting down, starting or unreachable. */
const SERVER_DOWN = /^(ECONN\w+|ENOENT|EPIPE|ETIMEDOUT|E\w+UNREACH|08...|57P0[123])$/;
/** The SQLSTATEs of failures that a copy of the data does not fix: connections, locks, resources and cancellations. */
const NOT_ABOUT_DATA = /^(08|40|53|55P03|57|58)/;

function reclone(status: ClusterStatus, ...steps: string[]): SuggestedCommand {
  const { last, unseen } = status.bypasses;
  if (last !== null || unseen.length > 0) steps.push('saving writes that bypassed the proxy');
  return runHere(status, 'reclone --wait', steps.length > 0 ? `after ${steps.join(' and ')}` : undefined);
}

/** Describes the server. `postgres.state` is also `down` for a running server that the proxy does not use. */
export function serverState({ postgres, observed }: ClusterStatus): string {
  if (postgres.state === 'up') return (observed.postgresConnections?.ageMs ?? 0) < STALE_AFTER ? 'up' : 'unknown';
  return SERVER_DOWN.test(observed.failure?.code ?? '') ? 'down' : 'not in use';
}

/** Explains why the proxy does not use its server. Full disks and used-up connections have their own findings. */
export function diagnoseServer(status: ClusterStatus): Finding[] {
  const { node, postgres, observed, reclone: copy } = status;
  const failure = observed.failure;
  if (postgres.state === 'up') {
    const refusal = fresh(observed.login);
    return refusal?.code.startsWith('28') === true ? [refusedLogin(status, refusal)] : [];
  }
  if (failure?.code === '53300') return [];
  if (failure !== undefined && SERVER_DOWN.test(failure.code))
    return [
      finding(
        'postgres-down',
        [node],
        `PostgreSQL is down on node ${node}`,
        `PostgreSQL at ${postgres.address} does not answer. Start it, and read its log if it stops again.`,
        [command(node, 'systemctl start postgresql')],
      ),
    ];
  if (failure?.code.startsWith('28') === true) return [refusedLogin(status, failure)];
  // A copy replaces the server's data, so problems with the present data no longer matter.
  if (copy !== null || failure === undefined || isWaiting(failure)) return [];
  return [unusableServer(status, failure)];
}

function refusedLogin(status: ClusterStatus, { message }: Failure): Finding {
  return finding(
    'postgres-login',
    [status.node],
    `The proxy of node ${status.node} cannot log in to PostgreSQL`,
    `Found: ${message}. Correct the user or password under "postgres" and reload the proxy, or correct pg_hba.conf.`,
    [runHere(status, 'check')],
  );
}

/** Whether the server only waits for other nodes, to send a copy or the decision log, or to confirm its data. */
const isWaiting = ({ code }: Failure): boolean =>
  ['awaits-copy', 'awaits-peers', 'log-behind', 'copied', 'rebooted'].includes(code);

function unusableServer(status: ClusterStatus, { code, message }: Failure): Finding {
  const { node } = status;
  const hasDonor = status.nodes.some(({ id }) => id !== node);
  if (code === 'founders-differ')
    return finding(
      'wrong-server',
      [node],
      'The cluster cannot begin, because its servers have different data',
      `Found: ${message}. Choose the data to keep. Each node with other data needs a copy, which replaces its own.`,
      [runHere(status, 'reclone --wait --force', "choosing another node's data")],
    );
  if (code === 'unrelated')
    return finding(
      'wrong-server',
      [node],
      `PostgreSQL on node ${node} does not have the cluster's data`,
      `Found: ${message}. If ${status.postgres.address} is the intended server, ` +
        `${hasDonor ? "replace its data with a copy of another node's" : 'see docs/how-to/backup.md'}.`,
      hasDonor ? [reclone(status, 'making sure that this is the intended server')] : [],
    );
  if (['went-back', 'other-timeline', 'other-server'].includes(code))
    return finding(
      'wrong-server',
      [node],
      `PostgreSQL on node ${node} was rolled back or replaced`,
      `Found: ${message}. If ${status.postgres.address} is the intended server and its newer data cannot be put ` +
        `back, ${hasDonor ? "replace its data with a copy of another node's" : 'see docs/how-to/backup.md'}.`,
      hasDonor ? [reclone(status, 'making sure that this is the intended server')] : [],
    );
  const headline = `The proxy of node ${node} cannot use its PostgreSQL server`;
  return finding('postgres-unusable', [node], headline, `Found: ${message}.`, [runHere(status, 'check')]);
}

/** Reports a copy of the data, or the reason why catch-up cannot finish. */
export function diagnoseReturn(status: ClusterStatus): Finding[] {
  const { node, reclone: copy, observed } = status;
  const problem = copy?.problem ?? undefined;
  if (copy?.state === 'failed' || problem?.startsWith(COPY_REQUESTED) === true) {
    const explanation = `The copy will be retried. Fix the cause: ${problem ?? 'see the log'}.`;
    return [finding('copy-blocked', [node], `Node ${node} cannot copy another node's data`, explanation)];
  }
  if (copy !== null && copy.state !== 'held')
    return [finding('copying', [node], `Node ${node} is copying another node's data`, 'Wait.')];
  if (copy !== null || observed.isHistoryLost === true)
    return [
      finding(
        'retention-exceeded',
        [node],
        `Node ${node} has exceeded the retention, and needs a copy of another node's data`,
        `Found: ${problem ?? 'the reachable nodes no longer have the history that this node lacks'}. The copy ` +
          "replaces this node's data.",
        [reclone(status)],
      ),
    ];
  const replay = observed.replayFailure;
  if (replay === undefined) return diagnoseStall(status);
  const needsCopy = !NOT_ABOUT_DATA.test(replay.code);
  return [
    finding(
      'replay-failing',
      [node],
      `Node ${node} cannot catch up, because a replay keeps failing`,
      `Log entry ${replay.index} fails with ${replay.code}: ${replay.message}. The replay is retried, so remove ` +
        (needsCopy ? "the cause, or replace this node's data with a copy of another node's." : 'the cause.'),
      needsCopy ? [reclone(status)] : [],
    ),
  ];
}

/** Reports the databases that refuse writes while the node accepts them in others. */
export function diagnoseSlots({ node, writable, observed }: ClusterStatus): Finding[] {
  const unready = observed.unreadyDatabases ?? [];
  if (!writable || unready.length === 0) return [];
  return [
    finding(
      'slots-not-ready',
      [node],
      `Node ${node} refuses writes to ${plural(unready.length, 'database')} without replication slots`,
      unready.map(({ database, reason }) => `Database ${database}: ${reason}. `).join('') +
        'Other databases accept writes. A new slot waits for all write transactions of the server. End a ' +
        'transaction that was prepared through a proxy only through a proxy, where pg_prepared_xacts lists it.',
    ),
  ];
}

export function diagnoseConnections({ node, observed, postgres }: ClusterStatus): Finding[] {
  const findings: Finding[] = [];
  const server = postgres.state === 'up' ? fresh(observed.postgresConnections) : undefined;
  const refusal = observed.failure?.code === '53300' ? observed.failure.message : undefined;
  const evidence = server && server.used >= server.limit ? `${server.used} of ${server.limit} are in use` : refusal;
  if (evidence !== undefined)
    findings.push(
      finding(
        'postgres-connections',
        [node],
        `The connections of PostgreSQL on node ${node} are used up`,
        `Found: ${evidence}. New clients get 53300, and replays can fail. Close idle sessions, which ` +
          'pg_stat_activity lists, or raise the limit and restart PostgreSQL.',
      ),
    );
  const proxy = observed.proxyConnections;
  if (proxy !== undefined && proxy.used >= proxy.limit)
    findings.push(
      finding(
        'proxy-connections',
        [node],
        `The connections of the proxy on node ${node} are used up`,
        `${proxy.used} of ${proxy.limit} are in use, so new clients get 53300. Close idle sessions, use other nodes, ` +
          "or raise session.max_connections together with PostgreSQL's max_connections.",
      ),
    );
  return findings;
}

/** Reports the measurements that no longer complete, as happens when a disk or PostgreSQL hangs. */
export function diagnoseStale({ node, observed, postgres }: ClusterStatus): Finding[] {
  const measurements = [
    ['data_dir', observed.dataDir],
    ['PostgreSQL', postgres.state === 'up' ? observed.postgresConnections : undefined],
  ] as const;
  return measurements.flatMap(([name, dated]) => {
    if (dated === undefined || fresh<unknown>(dated) !== undefined) return [];
    const explanation = `It last answered ${Math.round(dated.ageMs / 1000)} s ago, and may be hung or overloaded.`;
    return [finding('unknown', [node], `The state of ${name} on node ${node} is unknown`, explanation)];
  });
}

/** Explains a refusal of writes for which no cause was found. */
export function diagnoseRefusal({ node, postgres, reasons }: ClusterStatus): Finding {
  const reported = `It reports: ${reasons.join('; ')}.`;
  if (postgres.state !== 'up') return finding('starting', [node], `Node ${node} is starting`, `Wait. ${reported}`);
  // A catch-up that is stalled has its problem appended to the reason.
  if (reasons.some((reason) => reason.endsWith('catching up with the cluster')))
    return finding('catching-up', [node], `Node ${node} is catching up`, 'Wait: it will then accept writes again.');
  return finding('writes-refused', [node], `Node ${node} refuses writes`, reported);
}
