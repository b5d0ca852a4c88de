import * as z from 'zod';
import type { LogPosition } from '../../consensus/core/log-position.ts';
import type { LogIndex, NodeId } from '../../runtime/ids.ts';
import { count } from '../../runtime/state-file.ts';
import { LOG_STARTS, lowestSince, type LogStarts } from './log-starts.ts';

/** A node's description of its own decision log, sent when it connects to a peer. */
export interface PresentedLog {
  /** The random name that the log got at its creation; see Identity. */
  readonly name: string;
  /** The index of the last entry on the node's disk. */
  readonly last: LogIndex;
  /** A proxy before SINCE_0_11 omits and ignores this. */
  readonly starts?: LogStarts;
  /** Omitted by such a proxy too, and by a node that cannot be elected. */
  readonly position?: LogPosition | undefined;
}

/** The last known state of a peer's decision log, as stored in identity.json. */
export interface PeerLog {
  readonly log: string;
  /** The highest index that the peer has reported as decided. The peer had that entry on disk at the time. */
  readonly decided: LogIndex;
  /** The names of the peer's earlier logs, which have been replaced. */
  readonly former: readonly string[];
  /** The names of the peer's starts, up to the one in which it reported `decided`. */
  readonly starts?: readonly string[] | undefined;
}

export const PEER_LOG = z.looseObject({
  log: z.string(),
  decided: count,
  former: z.array(z.string()),
  starts: z.array(z.string()).optional(),
});

/** The number of earlier logs that are named to a peer. They are sent in a line of the handshake, which has a limit. */
const MOST_FORMER_SENT = 16;

export type PeerLogRecords = Readonly<Record<number, PeerLog>>;

/**
 * The log index that is required of a fenced peer, after `pgmm force-quorum` has continued the cluster without it. No
 * log can reach this index, so the peer is refused permanently.
 */
export const SUPERSEDED = Number.MAX_SAFE_INTEGER as LogIndex;

/** A finding that a peer's decision log has reverted to an older state. */
export interface LogRegression {
  readonly reason: string;
  /** The peer is refused until it presents either a log that reaches this index or a newly created log. */
  readonly had: LogIndex;
}

/**
 * Tracks the peers' decision logs, to detect a log that was restored from an old copy. Each node checks its own log
 * against its identity.json. That check passes if a machine snapshot has restored both files together, so only the
 * node's peers can detect such a restore (docs/internals/recovery.md).
 */
export class PeerLogs {
  readonly #known = new Map<NodeId, PeerLog>();
  /** The log that each peer has last presented since this process started. */
  readonly #presented = new Map<NodeId, Pick<PeerLog, 'log' | 'starts'>>();
  readonly #regressions = new Map<NodeId, { readonly value: string; readonly at: number }>();
  #records: PeerLogRecords;

  constructor(records: PeerLogRecords = {}) {
    this.#records = records;
    for (const [node, log] of Object.entries(records)) this.#known.set(Number(node) as NodeId, log);
  }

  /** The records to store in `identity.json`. Returns the same object until a record changes. */
  get records(): PeerLogRecords {
    return this.#records;
  }

  /**
   * Returns a checker for the log that a connecting peer presents. The checker returns undefined if the log is intact
   * or new. It compares with the state known at the time of this call. A later heartbeat may be newer than what the
   * peer presents, and would make the log appear to have lost entries.
   */
  checkerFor(node: NodeId): (presented: PresentedLog | undefined) => LogRegression | undefined {
    const known = this.#known.get(node);
    return (presented) => {
      const regression = known && presented && findRegression(node, known, presented);
      if (regression === undefined) this.#regressions.delete(node);
      else this.#regressions.set(node, { value: regression.reason, at: performance.now() });
      return regression;
    };
  }

  /** Returns what this node knows about a peer's log, in the form that is sent to that peer. */
  recordFor(node: NodeId): PeerLog | undefined {
    const known = this.#known.get(node);
    return known && { ...known, former: known.former.slice(-MOST_FORMER_SENT) };
  }

  /** Returns the reason and the monotonic time, if the last log that the peer presented was refused. */
  lastRegression(node: NodeId): { readonly value: string; readonly at: number } | undefined {
    return this.#regressions.get(node);
  }

  /** Called when a peer has authenticated and its log has passed the check. */
  onHandshake(node: NodeId, presented: PresentedLog): void {
    this.#presented.set(node, { log: presented.name, starts: startsOf(presented)?.map(([name]) => name) });
  }

  /**
   * Updates the known state of a peer's log from a heartbeat. `votes` is whether the peer has its voting right.
   *
   * If the peer presents a new log, its old log is refused from then on, but only once `votes` is true. Without that
   * condition, a second process that was given the same node ID by mistake would lock out the real node.
   */
  onHeartbeat(node: NodeId, decided: LogIndex, votes: boolean): void {
    const presented = this.#presented.get(node);
    if (presented === undefined) return;
    const known = this.#known.get(node);
    if (known === undefined) return this.#set(node, { ...presented, decided, former: [] });
    if (known.log !== presented.log) {
      if (votes) this.#set(node, { ...presented, decided, former: [...known.former, known.log] });
    } else if (decided > known.decided) this.#set(node, { ...known, ...presented, decided });
  }

  #set(node: NodeId, log: PeerLog): void {
    this.#known.set(node, log);
    this.#records = Object.fromEntries(this.#known);
  }
}

const startsOf = ({ starts }: PresentedLog): LogStarts | undefined => LOG_STARTS.safeParse(starts).data;

/** Checks this node's own log against the result of a peer's `recordFor`. */
export function findOwnRegression(self: NodeId, recorded: unknown, own: PresentedLog): LogRegression | undefined {
  const known = PEER_LOG.safeParse(recorded).data as PeerLog | undefined;
  return known === undefined || known.decided === SUPERSEDED ? undefined : findRegression(self, known, own);
}

function findRegression(node: NodeId, known: PeerLog, presented: PresentedLog): LogRegression | undefined {
  const { log, decided, former, starts = [] } = known;
  const { name, last } = presented;
  if (former.includes(name)) {
    const reason = `node ${node} presents a decision log that has since been replaced: an old copy was restored`;
    return { reason, had: Math.max(decided, last + 1) as LogIndex };
  }
  if (name !== log) return undefined;
  if (last >= decided) {
    const lowest = lowestSince(startsOf(presented) ?? [], starts);
    if (lowest >= decided) return undefined;
    const reason =
      `the decision log of node ${node} has continued from entry ${lowest}, but had entry ${decided}: an old copy ` +
      'was restored';
    return { reason, had: (last + 1) as LogIndex };
  }
  const reason =
    `the decision log of node ${node} ends at entry ${last}, but had entry ${decided}: it was lost, or an old ` +
    'copy was restored';
  return { reason, had: decided };
}
