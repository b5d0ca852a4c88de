/** Findings about followers. None is critical, because no commit waits for a follower. */
import { REFEREE } from '../../runtime/ids.ts';
import type { ClusterStatus, FollowerStatus } from '../status.ts';
import { isDelayedByReader } from './catch-up.ts';
import { isFollower, readLog, runHere, statusOn } from './facts.ts';
import { command, finding, type Finding } from './finding.ts';
import { contactWith, diagnoseReported, type Peer } from './peers.ts';
import { named } from './text.ts';

const NO_CONTACT: Readonly<Record<Exclude<Peer['contact'], 'reachable'>, string>> = {
  silent: 'Start pgmm on it, or repair the network there.',
  'rolled-back': 'It runs, but is refused, because its decision log was lost or rolled back.',
  'wrong-secret': 'It runs, but has a different cluster.secret.',
  refused: 'It runs, but the handshake fails. Compare the release, cluster.name, nodes and peer_tls of both nodes.',
  'one-way': 'Its heartbeats arrive, but this node cannot connect to it. Check the firewall and nodes[].peer.',
};

/** Returns the findings of a voter about the followers. */
export function diagnoseFollowers(status: ClusterStatus): Finding[] {
  const { followers = [], observed, leader } = status;
  if (isFollower(status)) return [];
  return followers.flatMap((follower) => {
    const { id, reachable, ready, report } = follower;
    const seen = observed.peers.find((peer) => peer.id === id) ?? { id };
    if (!reachable) return [absent(follower, NO_CONTACT[contactWith(seen, observed.heartbeatTimeoutMs)])];
    // Without a leader, a follower's problems are the effects of the cluster's.
    if (leader === null) return [];
    const reported = diagnoseReported([{ ...seen, contact: 'reachable', data: undefined }]);
    if (reported.length > 0 || ready || (report?.maintenance ?? null) !== null) return reported;
    return [
      finding('peer-joining', [id], `Follower ${id} answers, but is not ready for readers`, 'Wait.', [
        { ...statusOn(id), condition: 'if its lag does not decrease' },
      ]),
    ];
  });
}

function absent({ id }: FollowerStatus, advice: string): Finding {
  return finding(
    'follower-absent',
    [id],
    `Follower ${id} does not answer`,
    `${advice} No commit waits for it, but the members keep WAL for it, up to the limits under "retention". If it ` +
      `will not return, run "pgmm nodes remove ${id}".`,
    [statusOn(id)],
  );
}

/** A follower cannot tell a lost majority from its own isolation, so it never suggests `force-quorum`. */
export function followerWithoutLeader({ node, nodes }: ClusterStatus): Finding {
  const asked = nodes.find(({ reachable }) => reachable) ?? nodes[0];
  return finding(
    'follower-cut-off',
    [node],
    `Follower ${node} has no leader, and receives no commits`,
    'The members may still accept writes, so read the status of one of them first. Then start the voters that are ' +
      'down, or repair the network. If all members are lost permanently, see docs/how-to/lost-majority.md.',
    [statusOn(asked.id)],
  );
}

/** Explains why a follower that has a leader is not ready, if no other cause was found. */
export function followerNotReady(status: ClusterStatus): Finding {
  const { node, postgres, followers = [], notFollowing = [] } = status;
  const reported = `It reports: ${notFollowing.join('; ')}.`;
  if (postgres.state !== 'up') return finding('starting', [node], `Node ${node} is starting`, `Wait. ${reported}`);
  const lagMs = followers.find(({ id }) => id === node)?.lagMs ?? null;
  if (lagMs === null && notFollowing.some((reason) => reason.endsWith('catching up with the cluster')))
    return finding('catching-up', [node], `Follower ${node} is catching up`, 'Wait: it will then be ready.');
  const advice = isDelayedByReader(status)
    ? 'A reader delays the replay until follower.max_replay_delay. End its transaction, or lower that setting.'
    : 'It becomes ready again by itself. If the lag does not decrease, check its disk, processors and links.';
  return finding(
    'follower-behind',
    [node],
    `The data of follower ${node} may be too old`,
    `${lagMs === null ? '' : `Its lag is ${Math.round(lagMs / 1000)} s. `}${reported} ${advice}`,
    [readLog(node)],
  );
}

/** Reports where a follower's `nodes` setting differs from the voters', so that it cannot follow all members. */
export function diagnoseFollowersList(status: ClusterStatus, peers: readonly Peer[]): Finding[] {
  const { node, voters } = status;
  const files = peers.flatMap(({ contact, nodes }) => (contact === 'reachable' && nodes ? [nodes] : []));
  // The log's list is outdated while this node catches up.
  const current = files.length > 0 ? files[0].filter((id) => files.every((file) => file.includes(id))) : (voters ?? []);
  const lacking = current.filter((id) => id !== node && id !== REFEREE && !peers.some((peer) => peer.id === id));
  const findings: Finding[] = [];
  if (lacking.length > 0)
    findings.push(
      finding(
        'nodes-differ',
        [node],
        `Follower ${node} does not list ${named(lacking)} among the voters`,
        'It receives no commits while such a node leads. Copy the entries under "nodes" from the file of a member.',
        [runHere(status, 'reload', 'after each added or changed entry')],
      ),
    );
  if (files.length > 0 && current.includes(node))
    findings.push(
      finding(
        'nodes-differ',
        [node],
        `Node ${node} runs as a follower, but the other nodes list it as a voter`,
        'Make its entry under "nodes" the same in all files. Its own role changes when its proxy restarts.',
        [command(node, 'systemctl restart pgmm', 'after making the entries equal')],
      ),
    );
  return findings;
}
