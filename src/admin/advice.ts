import type { ClusterStatus } from './status.ts';
import { commandText, FENCED } from '../runtime/command-text.ts';
import { plural } from '../runtime/plural.ts';

/** A transaction that is in doubt for this many milliseconds is considered stuck. */
const LONG_IN_DOUBT = 30_000;

/** Returns the actions that an operator should take, the most urgent first. The list is empty if all is well. */
export function advise(status: ClusterStatus): string[] {
  if (status.reasons.some((reason) => reason.includes(FENCED))) return [`T${FENCED.slice(1)}.`];
  const isWitness = status.postgres.address === 'none';
  return [
    ...(status.leader === null ? [adviseElection(status)] : []),
    ...adviseMaintenance(status),
    ...(isWitness ? [] : [...adviseReplica(status), ...adviseClients(status)]),
    ...adviseOthers(status),
    ...adviseInDoubt(status),
    ...adviseBypasses(status),
    ...adviseDifferences(status),
    ...adviseDrift(status),
    ...adviseUpgrade(status),
    ...(status.secretChange === undefined ? [] : [`A change of the secret is unfinished: ${status.secretChange}.`]),
  ];
}

function adviseElection({ nodes, witnesses, voiceless, voicelessPeers }: ClusterStatus): string {
  if (voiceless !== null || voicelessPeers.length > 0)
    return (
      'There is no leader, and a node with a new decision log cannot vote yet. Start all nodes: those that kept ' +
      'their log admit it, and a new cluster starts when all are running.'
    );
  const silent = [...nodes, ...(witnesses ?? [])].filter(({ reachable }) => !reachable).map(({ id }) => id);
  if (silent.length === 0)
    return (
      'There is no leader, although every node answers. An election takes seconds; if this persists, read the log ' +
      'of pgmm on this node.'
    );
  return (
    `There is no leader, because too few nodes reach each other. Start pgmm on ${named(silent)}, or repair the ` +
    'network between them and this node. Writes then resume automatically. If they are lost permanently, ' +
    `"${commandText('force-quorum --dry-run')}" shows how this node can continue alone.`
  );
}

function adviseMaintenance(status: ClusterStatus): string[] {
  const { maintenance = null, drain = null } = status;
  const left = describeDrain(status);
  if (maintenance === null) return drain === null ? [] : [`This node is shutting down. ${left}`];
  return [`This node is in maintenance. ${left} "${commandText('maintenance off')}" admits clients again.`];
}

function describeDrain({ drain, clients }: ClusterStatus): string {
  if (drain?.phase === 'announcing') return `It accepts new clients for another ${drain.secondsLeft} s.`;
  if (clients === 0) return 'No client is left.';
  if (drain?.phase === 'waiting')
    return `It waits another ${drain.secondsLeft} s for ${plural(clients, 'client')} to disconnect.`;
  return `Transactions of ${plural(clients, 'client')} are still open.`;
}

/** Returns advice about this node's own PostgreSQL server and its data. */
function adviseReplica({ postgres, reclone, catchUp, writable }: ClusterStatus): string[] {
  if (reclone?.state === 'held')
    return [
      `This node needs a copy of another node's data. If its own data can be discarded, run ` +
        `"${commandText('reclone')}" here (${reclone.problem ?? 'no copy was requested'}).`,
    ];
  if (reclone?.state === 'failed')
    return [
      `The copy of another node's data failed and will be retried. Fix the cause: ${reclone.problem ?? 'see the log'}.`,
    ];
  if (reclone !== null) return ["Wait: this node is copying another node's data."];
  if (postgres.state !== 'up')
    return [`PostgreSQL at ${postgres.address} does not answer. Start it, and read its log if it stops again.`];
  if (catchUp !== null && !writable) return ['Wait: this node is catching up, and will then accept writes again.'];
  return [];
}

function adviseClients({ writable, leader, node, nodes }: ClusterStatus): string[] {
  if (writable || leader === null) return [];
  const others = nodes
    .filter(({ id, state, reachable }) => id !== node && state === 'member' && reachable)
    .filter(({ report }) => (report?.maintenance ?? null) === null);
  if (others.length === 0) return [];
  const where = others.map(({ id, client }) => (client === null ? `node ${id}` : `node ${id} (${client})`));
  return [`Send clients to ${where.join(' or ')} meanwhile.`];
}

/** Returns advice about voters that are unreachable or excluded while the cluster still has a leader. */
function adviseOthers(status: ClusterStatus): string[] {
  const { leader, node, nodes, witnesses, referee } = status;
  if (leader === null) return [];
  const voters = [...nodes, ...(witnesses ?? [])];
  const silent = voters.filter(({ reachable }) => !reachable).map(({ id }) => id);
  const idle = nodes.filter(({ id, state, reachable }) => id !== node && reachable && state !== 'member');
  const count = voters.length + (referee === null ? 0 : 1);
  const up = voters.length - silent.length + (referee?.state === 'active' ? 1 : 0);
  const isLast = up - 1 < Math.floor(count / 2) + 1 && up < count;
  return [
    ...(silent.length === 0
      ? []
      : [`Start pgmm on ${named(silent)}, or repair the network there. A node that returns catches up automatically.`]),
    ...(isLast ? ['Do not stop another node: if one more fails, all writes stop.'] : []),
    ...idle.map(
      ({ id }) => `Node ${id} answers but is not a member yet. If its lag does not decrease, open its own status page.`,
    ),
    ...(referee === null || referee.state === 'active'
      ? []
      : [`The referee at ${referee.server} does not vote: ${referee.problem ?? referee.state}.`]),
  ];
}

function adviseInDoubt({ inDoubt }: ClusterStatus): string[] {
  const late = inDoubt.filter(({ state, ageMs }) => state !== 'decided' && ageMs >= LONG_IN_DOUBT);
  if (late.length === 0) return [];
  const oldest = late.reduce((a, b) => (a.ageMs >= b.ageMs ? a : b));
  return [
    `Transactions in doubt for more than ${LONG_IN_DOUBT / 1000} s: ${late.length}. ` +
      `The oldest waits for ${oldest.waitsFor.join(', ')}. They hold their locks until then.`,
  ];
}

function adviseBypasses({ bypasses }: ClusterStatus): string[] {
  if (bypasses.last === null) return [];
  return [
    'A write bypassed the proxy on this node, so its data differs from that of the other nodes. ' +
      `"${commandText('verify')}" shows where.`,
  ];
}

function adviseDifferences({ comparison }: ClusterStatus): string[] {
  const differences = comparison?.differences ?? [];
  if (differences.length === 0) return [];
  const nodes = [...new Set(differences.map(({ node }) => node))];
  const objects = [...new Set(differences.map(({ object, database }) => `${object} of database ${database}`))];
  const more = objects.length > 3 ? ` and ${objects.length - 3} more` : '';
  return [
    `This node differs from ${named(nodes)} in ${objects.slice(0, 3).join(', ')}${more}. ` +
      `"${commandText('verify')}" shows the rows, and how to make the nodes equal.`,
  ];
}

function adviseDrift({ nodes }: ClusterStatus): string[] {
  return nodes.flatMap(({ id, report }) => {
    const drift = (report?.drift ?? []).map(({ name, here, there }) => `${name} is '${there}', not '${here}'`);
    if (drift.length === 0) return [];
    return [`Make the PostgreSQL servers alike, or results depend on the node. On node ${id}, ${drift.join('; ')}.`];
  });
}

function adviseUpgrade({ insecurePeers = [] }: ClusterStatus): string[] {
  if (insecurePeers.length === 0) return [];
  return [
    `Upgrade pgmm on ${named(insecurePeers)}. Through an older proxy, any role can gain a superuser's privileges.`,
  ];
}

function named(ids: readonly number[]): string {
  return `${ids.length === 1 ? 'node' : 'nodes'} ${ids.join(', ')}`;
}
