/** Findings about the other nodes, and about the majority. */
import type { ClusterStatus, NodeStatus } from '../status.ts';
import { isFollower, isReady, isWitness, readLog, runHere, statusOn } from './facts.ts';
import { command, finding, type Finding, type SuggestedCommand } from './finding.ts';
import { isImpaired } from './impairments.ts';
import { fresh, type PeerObservations } from './observations.ts';
import { named, subject } from './text.ts';

/** The milliseconds for which a failed handshake counts. A running peer causes ten of them a second. */
const HANDSHAKE_FRESH = 3000;
/** The milliseconds for which all peers must be silent before force-quorum is mentioned. A restart takes less. */
const LONG_SILENCE = 15_000;

/** Every kind of contact but `silent` shows that a process runs on the peer. */
type Contact = 'reachable' | 'rolled-back' | 'wrong-secret' | 'refused' | 'one-way' | 'silent';

export interface Peer extends PeerObservations {
  readonly contact: Contact;
  /** Undefined for a witness or follower. */
  readonly data: NodeStatus | undefined;
}

/** Returns the other voters. */
export function peersOf({ node, nodes, witnesses, observed }: ClusterStatus): Peer[] {
  return [...nodes, ...witnesses]
    .filter(({ id }) => id !== node)
    .map(({ id, reachable }) => {
      const seen = observed.peers.find((peer) => peer.id === id) ?? { id };
      const contact = reachable ? 'reachable' : contactWith(seen, observed.heartbeatTimeoutMs);
      return { ...seen, contact, data: nodes.find((one) => one.id === id) };
    });
}

/** Returns the contact with a peer that is not reachable. */
export function contactWith(
  { regression, handshake, silentMs = Infinity }: PeerObservations,
  timeout: number,
): Exclude<Contact, 'reachable'> {
  if (fresh(regression, HANDSHAKE_FRESH) !== undefined) return 'rolled-back';
  // A peer that has just stopped also has a recent heartbeat and no link, so only a very recent one counts.
  return fresh(handshake, HANDSHAKE_FRESH) ?? (silentMs < timeout / 4 ? 'one-way' : 'silent');
}

const having = (peers: readonly Peer[], wanted: Contact): Peer[] => peers.filter(({ contact }) => contact === wanted);
const idsOf = (peers: readonly Peer[]): number[] => peers.map(({ id }) => id);

/**
 * Explains why peers that run are not reachable. A failed handshake is not authenticated, so none of its text is
 * shown, and it leads to no command that changes data or membership.
 */
export function diagnoseLinks({ node }: ClusterStatus, peers: readonly Peer[]): Finding[] {
  return [
    ...diagnoseSecret(node, peers),
    ...having(peers, 'rolled-back').map(({ id, regression }) =>
      finding(
        'peer-rolled-back',
        [id],
        `The decision log of node ${id} was lost or rolled back`,
        `The node runs, but is refused: ${regression?.value}.`,
        [statusOn(id)],
      ),
    ),
    ...having(peers, 'refused').map(({ id }) =>
      finding(
        'peer-refuses',
        [id],
        `Node ${id} answers, but the handshake with node ${node} fails`,
        'Compare the release, cluster.name, nodes and peer_tls of both. The log has the reason, after "peer link".',
        [readLog(node)],
      ),
    ),
    ...having(peers, 'one-way').map(({ id }) =>
      finding(
        'one-way-link',
        [id],
        `Node ${node} cannot connect to node ${id}, but receives its heartbeats`,
        'If this persists, check the firewall and nodes[].peer.',
      ),
    ),
  ];
}

function diagnoseSecret(node: number, peers: readonly Peer[]): Finding[] {
  const differing = idsOf(having(peers, 'wrong-secret'));
  if (differing.length === 0) return [];
  const agreeing = [node, ...idsOf(having(peers, 'reachable'))];
  // The smaller side is taken to be wrong. If the sides are equal, either may be.
  const [wrong, right] = agreeing.length < differing.length ? [agreeing, differing] : [differing, agreeing];
  const suspects = wrong.length === right.length ? [...right, ...wrong] : wrong;
  return [
    finding(
      'wrong-secret',
      suspects,
      `${subject(wrong, 'has', 'have')} a different cluster.secret than ${named(right)}`,
      'The proxies refuse each other. Compare cluster.secret on these nodes, and put back the one with ' +
        'which the cluster last worked. If the secrets are equal, another program answers at nodes[].peer.',
      suspects.map((id) => command(id, 'systemctl restart pgmm', 'after correcting its secret')),
    ),
  ];
}

/** Repeats the first problem that each reachable peer has found with itself. */
export function diagnoseReported(peers: readonly Peer[]): Finding[] {
  return having(peers, 'reachable').flatMap(({ id, problems = [] }) =>
    problems
      .slice(0, 1)
      .map(({ code, headline }) =>
        finding('peer-problem', [id], headline, `Node ${id} reports ${code}. Its own status says what to do.`, [
          statusOn(id),
        ]),
      ),
  );
}

const start = ({ id, data }: Peer): SuggestedCommand =>
  command(id, `systemctl start ${data === undefined ? '' : 'postgresql '}pgmm`);

/** Returns by how many votes this node, the referee and `counted` exceed the smallest majority. */
function spareVotes({ referee }: ClusterStatus, peers: readonly Peer[], counted: number): number {
  const voters = 1 + peers.length + Number(referee !== null);
  return 1 + counted + Number(referee?.state === 'active') - (Math.floor(voters / 2) + 1);
}

/** Reports the silent nodes, or their effect on the majority. */
export function diagnoseAbsence(status: ClusterStatus, peers: readonly Peer[]): Finding[] {
  const { node, leader, log, voiceless, voicelessPeers, unconfirmedCopies = [] } = status;
  const silent = having(peers, 'silent');
  if (leader === null && isFollower(status)) return silent.map(doesNotAnswer);
  const copies = unconfirmedCopies.filter((id) => !idsOf(silent).includes(id));
  if (leader === null && copies.length > 0)
    return [
      finding(
        'awaiting-voters',
        copies,
        `${subject(copies, 'has', 'have')} an unconfirmed data_dir and cannot vote yet`,
        'Start all voters, so that they can confirm that no commit is missing. If one is lost, run "pgmm confirm-log" ' +
          'on each machine that was only restarted, or "pgmm force-quorum" after a restore; see ' +
          'docs/how-to/lost-majority.md.',
        silent.map(start),
      ),
    ];
  const waiting = [
    ...(voiceless !== null || log.last === 0 ? [node] : []),
    ...idsOf(having(peers, 'reachable')).filter((id) => voicelessPeers.includes(id)),
  ];
  if (leader === null && waiting.length > 0)
    return [
      finding(
        'awaiting-voters',
        waiting,
        `${subject(waiting, 'has', 'have')} a new decision log and cannot vote yet`,
        'Start all nodes: a new cluster starts when all are running. In an existing cluster, a majority of the ' +
          'other voters must admit such a node; if they are lost, see docs/how-to/lost-majority.md.',
        silent.map(start),
      ),
    ];
  if (leader === null && silent.length > 0 && spareVotes(status, peers, peers.length - silent.length) < 0)
    return [majorityLost(status, peers, silent)];
  return silent.map((peer) => (lacksHistory(status, peers, peer) ? needsCopy(peer) : doesNotAnswer(peer)));
}

function majorityLost(status: ClusterStatus, peers: readonly Peer[], silent: readonly Peer[]): Finding {
  const { node, nodes, observed } = status;
  const ids = idsOf(silent);
  const isAlone = peers.every(
    ({ silentMs = observed.uptimeMs, handshake, regression, contact }) =>
      contact === 'silent' &&
      Math.min(silentMs, handshake?.ageMs ?? Infinity, regression?.ageMs ?? Infinity) >= LONG_SILENCE,
  );
  // The first node that joins stops its proxy to install its copy of the data, which can take long.
  const isBeingSetUp = nodes.every(({ id, epoch }) => (id === node ? epoch > 0 : epoch === 0));
  const condition = `only if ${named(ids)} will never run again`;
  return finding(
    'majority-lost',
    ids,
    `There is no majority: ${named(ids)} ${ids.length === 1 ? 'does' : 'do'} not answer`,
    `Start pgmm on ${named(ids)}, or repair the network. Writes then resume automatically. From here, a stopped ` +
      'node looks like one that is cut off and still accepts writes. For a permanent loss, see ' +
      'docs/how-to/lost-majority.md. If a survivor has already continued alone, start no other node.',
    [
      ...silent.map(start),
      ...(isAlone && !isBeingSetUp && !isWitness(status) ? [runHere(status, 'force-quorum --dry-run', condition)] : []),
    ],
  );
}

/** Whether every reachable data node is known to have discarded history that the absent peer lacks. */
function lacksHistory(status: ClusterStatus, peers: readonly Peer[], { data }: Peer): boolean {
  // A proxy reports 0 until it has connected to its server.
  const committed = data?.committed ?? 0;
  if (data?.state !== 'excluded' || committed === 0) return false;
  const others = having(peers, 'reachable').filter((peer) => peer.data !== undefined);
  const donors = isFollower(status) ? others : [status.observed, ...others];
  return donors.length > 0 && donors.every((donor) => (donor.historyFrom ?? 0) > committed);
}

function needsCopy(peer: Peer): Finding {
  const { id } = peer;
  return finding(
    'retention-exceeded',
    [id],
    `Node ${id} has exceeded the retention, and needs a copy of another node's data`,
    'It does not answer, and the reachable nodes no longer have the history that it lacks. Start it. With ' +
      'reclone.mode automatic, it normally takes the copy by itself.',
    [start(peer), command(id, 'pgmm reclone --wait', 'if its own status then asks for it')],
  );
}

function doesNotAnswer(peer: Peer): Finding {
  const { id, data } = peer;
  return finding(
    'node-silent',
    [id],
    `Node ${id} does not answer`,
    `Its state is unknown. Start pgmm on node ${id}, or repair the network there.` +
      (data === undefined ? '' : ' It catches up if the other nodes still have the history that it lacks.'),
    [start(peer), { ...statusOn(id), condition: 'if it does not return' }],
  );
}

export function diagnoseReferee({ referee }: ClusterStatus): Finding[] {
  if (referee === null || referee.state === 'active') return [];
  const explanation = `Check Redis at ${referee.server}: ${referee.problem ?? referee.state}.`;
  return [finding('referee-down', [], 'The referee does not vote', explanation)];
}

export function noLeader({ node }: ClusterStatus): Finding {
  return finding('no-leader', [], 'There is no leader', 'An election takes seconds.', [
    { ...readLog(node), condition: 'if this persists' },
  ]);
}

function isNoMember({ id, report }: NodeStatus): Finding {
  if ((report?.maintenance ?? null) !== null)
    return finding('peer-joining', [id], `Node ${id} is in maintenance, and is not a member`, 'It is running.', [
      statusOn(id),
    ]);
  return finding('peer-joining', [id], `Node ${id} answers, but is not a member yet`, 'Wait.', [
    { ...statusOn(id), condition: 'if its lag does not decrease' },
  ]);
}

/** Returns the notices that depend on the membership, which is current only while there is a leader. */
export function diagnoseMembers(status: ClusterStatus, peers: readonly Peer[]): Finding[] {
  const { leader, referee, voicelessPeers } = status;
  if (leader === null) return [];
  const reachable = having(peers, 'reachable');
  const healthy = reachable.flatMap(({ data, problems = [] }) => (problems.length === 0 ? (data ?? []) : []));
  const findings: Finding[] = [];
  const open = healthy.filter(({ state, report }) => state === 'member' && (report?.maintenance ?? null) === null);
  if (!isReady(status) && !isWitness(status) && open.length > 0) {
    const where = open.map(({ id, client }) => (client === null ? `node ${id}` : `node ${id} (${client})`));
    const explanation = `Send clients to ${where.join(' or ')} meanwhile.`;
    findings.push(finding('use-other-nodes', [], 'Other nodes are available', explanation));
  }
  findings.push(...healthy.filter(({ id, state }) => state !== 'member' && !isImpaired(status, id)).map(isNoMember));
  const voting = reachable.filter(({ id }) => !voicelessPeers.includes(id)).length;
  const isVoteMissing = voting < peers.length || (referee !== null && referee.state !== 'active');
  if (isVoteMissing && !isFollower(status) && spareVotes(status, peers, voting) <= 0) {
    const explanation = 'Do not stop another node: if one more fails, all writes stop.';
    findings.push(finding('no-spare-vote', [], 'The cluster has no vote to spare', explanation));
  }
  return findings;
}

export function diagnoseClocks({ node }: ClusterStatus, peers: readonly Peer[]): Finding[] {
  const reachable = having(peers, 'reachable');
  const skewed = reachable.flatMap(({ id, clockSkewMs }) => (clockSkewMs === undefined ? [] : [{ id, clockSkewMs }]));
  const skew = (id: number, ms: number, reference: number): Finding =>
    finding(
      'clock-skew',
      [id],
      `The clock of node ${id} is ${ms > 0 ? 'ahead of' : 'behind'} that of node ${reference}`,
      `The difference is ${Math.round(Math.abs(ms) / 1000)} s. Commits stay correct, but now() and the commit times ` +
        'that a restore uses depend on the node. Synchronize the clocks of all nodes.',
      [command(id, 'timedatectl set-ntp true')],
    );
  const isOwnClock = skewed.length > 1 && skewed.length === reachable.length;
  if (isOwnClock) return [skew(node, -skewed[0].clockSkewMs, skewed[0].id)];
  return skewed.map(({ id, clockSkewMs }) => skew(id, clockSkewMs, node));
}
