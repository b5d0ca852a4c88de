import type { LogIndex, NodeId } from '../../runtime/ids.ts';

/** The description of its decision log that a node presents when it connects to a peer. */
export interface PresentedLog {
  /** The random name that the log got at its creation; see Identity. */
  readonly name: string;
  /** The index of the last entry on the node's disk. */
  readonly last: LogIndex;
}

/** The last known state of a peer's decision log, as stored in identity.json. */
export interface PeerLog {
  readonly log: string;
  /** The highest index that the peer has reported as decided. The peer had that entry on disk at the time. */
  readonly decided: LogIndex;
  /** The names of the peer's earlier logs, which have been replaced. */
  readonly former: readonly string[];
}

export type PeerLogRecords = Readonly<Record<number, PeerLog>>;

/** The value of `had` for a peer whose cluster was superseded by `pgmm force-quorum`. No log can reach this index. */
export const SUPERSEDED = Number.MAX_SAFE_INTEGER as LogIndex;

/** The finding that a peer presents an older log than it is known to have had. */
export interface LogRegression {
  readonly reason: string;
  /** The index that the peer's log must reach to be accepted, unless the log is newly created. */
  readonly had: LogIndex;
}

/**
 * Tracks the peers' decision logs, to detect a log that was restored from an old copy. A node stores its identity
 * beside its log, so it cannot notice when both are restored, as from a snapshot of the machine. Only its peers can
 * (docs/internals/recovery.md).
 */
export class PeerLogs {
  readonly #known = new Map<NodeId, PeerLog>();
  /** The name of the log that each peer has presented since this process started. */
  readonly #presented = new Map<NodeId, string>();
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
   * Returns a function that checks the log that a peer presents, and yields undefined if the log is intact or new. The
   * function uses the peer's record as of this call: a heartbeat that arrives during the handshake may be newer than
   * the presented position, and must not cause a refusal.
   */
  checkerFor(node: NodeId): (presented: PresentedLog | undefined) => LogRegression | undefined {
    const known = this.#known.get(node);
    return (presented) =>
      known === undefined || presented === undefined ? undefined : findRegression(node, known, presented);
  }

  /** Called when a peer has authenticated and its log has passed the check. */
  onHandshake(node: NodeId, { name }: PresentedLog): void {
    this.#presented.set(node, name);
  }

  /**
   * Updates a peer's record from its heartbeat. A new log replaces the recorded log only when it has the voting right,
   * because from then on the old log must not be used. A second process that is configured as the same node by mistake
   * therefore does not lock out the first.
   */
  onHeartbeat(node: NodeId, decided: LogIndex, votes: boolean): void {
    const log = this.#presented.get(node);
    if (log === undefined) return;
    const known = this.#known.get(node);
    if (known === undefined) return this.#set(node, { log, decided, former: [] });
    if (known.log !== log) {
      if (votes) this.#set(node, { log, decided, former: [...known.former, known.log] });
    } else if (decided > known.decided) this.#set(node, { ...known, decided });
  }

  #set(node: NodeId, log: PeerLog): void {
    this.#known.set(node, log);
    this.#records = Object.fromEntries(this.#known);
  }
}

function findRegression(
  node: NodeId,
  { log, decided, former }: PeerLog,
  { name, last }: PresentedLog,
): LogRegression | undefined {
  if (former.includes(name)) {
    const reason = `node ${node} presents a decision log that has since been replaced: an old copy was restored`;
    return { reason, had: Math.max(decided, last + 1) as LogIndex };
  }
  if (name !== log || last >= decided) return undefined;
  const reason =
    `the decision log of node ${node} ends at entry ${last}, but had entry ${decided}: it was lost, or an old ` +
    'copy was restored';
  return { reason, had: decided };
}
