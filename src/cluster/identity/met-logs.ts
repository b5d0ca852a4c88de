/**
 * Recognizes a node that returns with the decision log of another cluster of the same name and secret, such as one that
 * was away while its cluster was set up again. Raft would mistake that log for this cluster's, and could elect it. Log
 * names are random, so two voters belong together only if they have met a common log.
 */
import * as z from 'zod';
import type { VoterState } from '../../consensus/core/voting-right.ts';
import type { PeerLogRecords, PresentedLog } from './peer-logs.ts';

/** The names must fit into one line of the handshake, so they are shortened and limited. */
const NAME_LENGTH = 8;
const MAX_NAMES = 24;

/** A proxy before SINCE_0_11 omits and ignores `met`. */
const MET = z.object({ met: z.array(z.string()) });

/** Returns the names of the cluster's decision logs that a node has met, the current ones first. */
function metLogs({ name, founders }: Pick<VoterState, 'name' | 'founders'>, peers: PeerLogRecords): string[] {
  const current = Object.values(peers).map(({ log }) => log);
  const former = Object.values(peers).flatMap((peer) => peer.former.toReversed());
  return [...new Set([name, ...current, ...(founders ?? []).map(([, log]) => log), ...former])];
}

/** Returns the names to present in a handshake. Undefined if the log is new, or is older than the records of names. */
export function namesToPresent(own: VoterState, peers: PeerLogRecords): string[] | undefined {
  const names = metLogs(own, peers);
  if (!own.counts || (own.founders === null && names.length === 1)) return undefined;
  return names.slice(0, MAX_NAMES).map((name) => name.slice(0, NAME_LENGTH));
}

/** Throws if the peer's log and this node's belong to different clusters. Neither node can know which is wanted. */
export function refuseStranger(node: number, own: readonly string[] | undefined, peer: PresentedLog | undefined): void {
  const met = MET.safeParse(peer).data?.met;
  if (own === undefined || met === undefined || met.some((name) => own.includes(name))) return;
  throw new Error(
    `node ${node} belongs to another cluster of the same name: the node that is misplaced needs an empty data_dir ` +
      'and a copy (docs/how-to/reclone.md)',
  );
}
