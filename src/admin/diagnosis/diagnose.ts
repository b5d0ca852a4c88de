import { FENCED } from '../../runtime/command-text.ts';
import { plural } from '../../runtime/plural.ts';
import type { ClusterStatus } from '../status.ts';
import { diagnoseArchive } from './archive.ts';
import {
  diagnoseBypasses,
  diagnoseDifferences,
  diagnoseInDoubt,
  diagnoseSecretChange,
  diagnoseStoredXids,
  diagnoseTypeOids,
  diagnoseUnscannedWal,
  diagnoseUntested,
  diagnoseVersions,
} from './data.ts';
import { isFollower, isReady, isWitness, runHere, type ProxyDown } from './facts.ts';
import { finding, type Finding } from './finding.ts';
import { diagnoseFollowers, diagnoseFollowersList, followerNotReady, followerWithoutLeader } from './followers.ts';
import { diagnoseImpairments, isImpaired } from './impairments.ts';
import { diagnoseNodeLists } from './node-lists.ts';
import {
  diagnoseAbsence,
  diagnoseClocks,
  diagnoseLinks,
  diagnoseMembers,
  diagnoseReferee,
  diagnoseReported,
  noLeader,
  peersOf,
  type Peer,
} from './peers.ts';
import {
  diagnoseConnections,
  diagnoseRefusal,
  diagnoseReturn,
  diagnoseServer,
  diagnoseSlots,
  diagnoseStale,
} from './server.ts';
import { diagnoseServerSettings, diagnoseTuning } from './server-settings.ts';
import { diagnoseSettings } from './settings.ts';
import { diagnoseShortages } from './shortages.ts';
import {
  diagnoseDataDir,
  diagnoseLog,
  diagnoseLowDisks,
  diagnosePostgresDisk,
  diagnoseProxyDown,
  fenced,
} from './storage.ts';

/**
 * Returns what is wrong and what to do about it; nothing if all is well. A cause precedes its effects, and an effect
 * that needs no action of its own is omitted. A data node that is not ready has at least one finding.
 *
 * The function is pure. The status page, `pgmm status`, `pgmm check`, `pgmm_finding`, the error of a failed start and
 * the HINT of a refused client all show its result.
 */
export function diagnose(facts: ClusterStatus | ProxyDown): Finding[] {
  if ('proxy' in facts) return diagnoseProxyDown(facts);
  if ((facts.notFollowing ?? facts.reasons).some((reason) => reason.includes(FENCED))) return [fenced(facts)];
  const dataDir = diagnoseDataDir(facts);
  const log = diagnoseLog(facts, facts.observed.failure);
  // A node without its log takes no part in Raft and does not use its server, so it knows nothing about either.
  if (log.length > 0) return [...dataDir.filter(({ code }) => code !== 'data-dir-missing'), ...log];
  const peers = peersOf(facts);
  const own = [...dataDir, ...diagnoseOwnServer(facts)];
  return [
    ...own,
    ...(isFollower(facts) ? diagnoseFollowersList(facts, peers) : []),
    ...(facts.leader === null ? withoutLeader(facts, peers, own) : withLeader(facts, peers, own)),
    ...(isFollower(facts) ? [] : diagnoseNodeLists(facts, peers)),
    ...diagnoseSettings(facts),
    ...diagnoseArchive(facts),
    ...diagnoseLowDisks(facts),
    ...diagnoseClocks(facts, peers),
    ...diagnoseFollowers(facts),
    ...diagnoseServerSettings(facts),
    ...diagnoseVersions(facts),
    ...diagnoseUntested(facts),
    ...diagnoseSecretChange(facts),
    ...diagnoseMembers(facts, peers),
    ...diagnoseTypeOids(facts),
    ...diagnoseUnscannedWal(facts),
    ...diagnoseStoredXids(facts),
    ...diagnoseTuning(facts),
  ];
}

function diagnoseOwnServer(status: ClusterStatus): Finding[] {
  if (isWitness(status)) return diagnoseStale(status);
  const disk = diagnosePostgresDisk(status);
  const causes = disk.length > 0 ? disk : diagnoseShortages(status);
  return [
    ...(causes.length > 0 ? causes : diagnoseServer(status)),
    ...diagnoseStale(status),
    ...(status.postgres.state === 'up' ? [] : diagnoseConnections(status)),
  ];
}

/** Reports used-up connections while the proxy has its own, in which case they explain no refusal of writes. */
const diagnoseLoad = (status: ClusterStatus): Finding[] =>
  status.postgres.state === 'up' ? diagnoseConnections(status) : [];

/** Omits stalled copies, catch-up and transactions in doubt, all of which wait for a leader. */
function withoutLeader(status: ClusterStatus, peers: readonly Peer[], own: readonly Finding[]): Finding[] {
  const links = diagnoseLinks(status, peers);
  const absence = diagnoseAbsence(status, peers);
  const reported = diagnoseReported(peers);
  // A peer's problem can explain the lack of a leader only if enough nodes run.
  const isMajorityLost = absence.some(({ code }) => code === 'majority-lost');
  const others = isMajorityLost ? [...absence, ...reported] : [...reported, ...absence];
  const cutOff = isFollower(status) ? [followerWithoutLeader(status)] : [];
  const causes = [...links, ...cutOff, ...others, ...diagnoseReferee(status)];
  return [
    ...(causes.length + own.length > 0 ? causes : [noLeader(status)]),
    ...diagnoseMaintenance(status),
    ...diagnoseBypasses(status),
    ...diagnoseDifferences(status),
    ...diagnoseLoad(status),
  ];
}

function withLeader(status: ClusterStatus, peers: readonly Peer[], own: readonly Finding[]): Finding[] {
  const isCut = (id: number): boolean =>
    (status.impairments ?? []).some(({ node, cutFrom }) => cutFrom !== undefined && (node === id || cutFrom === id));
  const isDiskFull = own.some(({ code }) => code === 'postgres-disk-full');
  const state = [...(isDiskFull ? [] : diagnoseReturn(status)), ...diagnoseMaintenance(status)];
  const explain = isFollower(status) ? followerNotReady : diagnoseRefusal;
  const isUnexplained = !isReady(status) && !isWitness(status) && own.length + state.length === 0;
  return [
    ...(isUnexplained && !isImpaired(status, status.node) ? [explain(status)] : state),
    ...diagnoseSlots(status),
    ...diagnoseLinks(status, peers),
    ...diagnoseImpairments(status),
    ...diagnoseBypasses(status),
    ...diagnoseReported(peers),
    ...diagnoseDifferences(status),
    ...diagnoseAbsence(status, peers).filter(({ code, nodes }) => code !== 'node-silent' || !isCut(nodes[0])),
    ...diagnoseReferee(status),
    ...diagnoseInDoubt(status),
    ...diagnoseLoad(status),
  ];
}

function diagnoseMaintenance(status: ClusterStatus): Finding[] {
  const { node, maintenance = null, drain = null } = status;
  const left = describeDrain(status);
  if (maintenance === null)
    return drain === null ? [] : [finding('maintenance', [node], `Node ${node} is shutting down`, left)];
  const exclusion = status.keptOut === true ? ' It stays out of the membership, even if another node fails.' : '';
  const end = runHere(status, 'maintenance off', 'to admit clients again');
  return [finding('maintenance', [node], `Node ${node} is in maintenance`, left + exclusion, [end])];
}

function describeDrain({ drain, clients }: ClusterStatus): string {
  if (drain?.phase === 'announcing') return `It accepts new clients for another ${drain.secondsLeft} s.`;
  if (clients === 0) return 'No client is left.';
  if (drain?.phase === 'waiting')
    return `It waits another ${drain.secondsLeft} s for ${plural(clients, 'client')} to disconnect.`;
  return `Transactions of ${plural(clients, 'client')} are still open.`;
}
