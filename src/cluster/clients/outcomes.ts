import { setTimeout as sleep } from 'node:timers/promises';
import { gidsIn } from '../../commit/core/commit-queue.ts';
import { decodeCommand } from '../../commit/log-codec.ts';
import { parseGid, type GidParts } from '../../commit/gid.ts';
import { NO_LEADER } from '../../commit/core/reports.ts';
import type { Entry } from '../../consensus/core/entries.ts';
import type { Epoch, Gid, LogIndex, NodeId } from '../../runtime/ids.ts';
import type { Logger } from '../../runtime/log.ts';
import { PendingRequests } from '../../runtime/pending-requests.ts';
import type { OutcomeMessage, TransactionOutcome } from '../messages.ts';

/** Milliseconds before a failed request for the read index is retried. */
const RETRY_DELAY = 50;

export interface OutcomesOptions {
  readonly self: NodeId;
  readonly log: {
    /** Returns an index that covers every entry decided before the call. Rejects unless this node is the leader. */
    readIndex(): Promise<LogIndex>;
    entries(from: LogIndex, to: LogIndex): readonly Entry[];
    readonly firstIndex: LogIndex;
    readonly leader: NodeId | null;
  };
  readonly logger: Pick<Logger, 'debug' | 'warn'>;
  /** Whether there is no leader, but an election is expected to succeed soon. */
  readonly awaitsLeader: () => boolean;
  /** Returns the index up to which this node has read the log. */
  readonly applied: () => LogIndex;
  readonly hasEnded: (node: NodeId, epoch: Epoch) => boolean;
  /** Whether the transaction is client-prepared. Omitted on a witness, which is never asked for outcomes. */
  readonly isClientPrepared?: (gid: Gid) => boolean;
  /** True if the transaction's COMMIT cannot be among the entries that compaction removed. Omitted on a witness. */
  readonly followsCompaction?: (parts: GidParts) => boolean;
  /** The transactions of the clusters that `pgmm force-quorum` has superseded. Omitted on a witness. */
  readonly former?: {
    readonly clusters: readonly string[];
    /** The name of the current cluster. */
    readonly successor: string;
    /** Only the node that ran the command has records. */
    readonly recorded: (gid: Gid) => TransactionOutcome;
  };
  readonly members?: () => Iterable<NodeId>;
  /** Whether a transaction of this node is being committed, or may still be prepared. */
  readonly isInProgress: (gid: Gid) => boolean;
  readonly send: (to: NodeId, message: OutcomeMessage) => boolean;
  /** The timeout in milliseconds for a peer's reply. The same limit applies to the wait for missing log entries. */
  readonly timeout: number;
}

/** A caller that waits until this node has read the log up to `index`. */
interface Reader {
  readonly index: LogIndex;
  readonly resolve: () => void;
  readonly timer: NodeJS.Timeout;
}

/** The outcome cannot be determined at the moment. The message gives the reason, and is shown to the client. */
export class OutcomeUnavailable extends Error {
  override readonly name = 'OutcomeUnavailable';
}

/**
 * Determines the outcome of any transaction of the cluster, on any node. A transaction is committed if the decision log
 * has its COMMIT, and aborted if that entry can no longer be appended. The node first reads the log up to Raft's read
 * index, so that the result is never older than the request.
 */
export class Outcomes {
  readonly #options: OutcomesOptions;
  readonly #requests = new PendingRequests<OutcomeMessage>();
  readonly #waiting = new Set<Reader>();

  constructor(options: OutcomesOptions) {
    this.#options = options;
  }

  /**
   * Returns the outcome for a gid, which must belong to this cluster or a former one. Rejects with OutcomeUnavailable
   * if the leader is unreachable, or is lost before this node has read the log.
   */
  async outcome(gid: Gid): Promise<TransactionOutcome> {
    const { self } = this.#options;
    const parts = partsOf(gid);
    if (this.isFormer(gid)) return await this.#formerOutcome(gid);
    await this.readUpToNow();
    const found = this.#inLog(gid, parts);
    if (found === 'unknown') return await this.#askMembers(gid, parts);
    if (found !== undefined) return found;
    // The transaction's epoch is still open, so only its origin knows whether it may yet commit.
    return parts.node === self ? await this.#ownOutcome(gid) : await this.#askOrigin(gid, parts.node);
  }

  /** Whether the text is a gid of a cluster that this cluster supersedes. */
  isFormer(text: string): boolean {
    return this.#options.former?.clusters.includes(parseGid(text)?.cluster ?? '') === true;
  }

  async #formerOutcome(gid: Gid): Promise<TransactionOutcome> {
    const { former, members } = this.#options;
    const own = await this.#ownOutcome(gid);
    return own === 'unknown' && former !== undefined ? await this.#askAll(gid, members?.() ?? []) : own;
  }

  #inLog(gid: Gid, parts: GidParts): TransactionOutcome | undefined {
    const { node, epoch } = parts;
    const { log, applied, hasEnded, isClientPrepared, followsCompaction } = this.#options;
    if (isClientPrepared?.(gid) === true) return 'in progress';
    const from = Math.max(log.firstIndex, epoch + 1) as LogIndex;
    if (hasCommit(log.entries(from, applied()), gid)) return 'committed';
    // Finding no COMMIT proves nothing if compaction may have removed it. An epoch's number is the log index at which
    // it began, so the COMMIT can only be at `epoch + 1` or later.
    const isComplete = log.firstIndex <= epoch + 1 || followsCompaction?.(parts) === true;
    if (!isComplete) return 'unknown';
    return hasEnded(node, epoch) ? 'aborted' : undefined;
  }

  async #ownOutcome(gid: Gid): Promise<TransactionOutcome> {
    const { isInProgress, former } = this.#options;
    if (former !== undefined && partsOf(gid).cluster !== former.successor) return former.recorded(gid);
    if (isInProgress(gid)) return 'in progress';
    // The transaction may have committed since the log was searched, so read and search the log again.
    await this.readUpToNow();
    return this.#inLog(gid, partsOf(gid)) ?? 'aborted';
  }

  /**
   * Asks peers about a transaction that is older than this node's first log entry. After a restart the log begins at
   * its snapshot, so a peer's log may reach further back. Until the transaction's epoch has ended, only its origin may
   * be asked: any other node would mistake a transaction in progress for an aborted one.
   */
  async #askMembers(gid: Gid, { node, epoch }: GidParts): Promise<TransactionOutcome> {
    const { self, hasEnded, members, isInProgress } = this.#options;
    const isOpen = !hasEnded(node, epoch);
    if (isOpen && node === self && isInProgress(gid)) return 'in progress';
    return await this.#askAll(gid, isOpen ? [node] : (members?.() ?? []));
  }

  async #askAll(gid: Gid, nodes: Iterable<NodeId>): Promise<TransactionOutcome> {
    const asked = [...nodes].filter((id) => id !== this.#options.self);
    const outcomes = await Promise.all(asked.map((peer) => this.#askMember(gid, peer)));
    return outcomes.find((outcome) => outcome !== 'unknown') ?? 'unknown';
  }

  async #askMember(gid: Gid, peer: NodeId): Promise<TransactionOutcome> {
    try {
      const answer = await this.#ask(peer, { t: 'outcome', gid });
      return answer.t === 'outcome-is' ? (answer.outcome ?? 'unknown') : 'unknown';
    } catch (error) {
      this.#options.logger.warn({ err: error, gid }, `could not ask node ${peer} for the outcome of a transaction`);
      return 'unknown';
    }
  }

  async #askOrigin(gid: Gid, origin: NodeId): Promise<TransactionOutcome> {
    try {
      const answer = await this.#ask(origin, { t: 'outcome', gid });
      return answer.t === 'outcome-is' && answer.outcome !== undefined ? answer.outcome : 'in progress';
    } catch {
      // The origin did not reply. The log has neither the COMMIT nor the end of the epoch, so the outcome is still
      // open.
      return 'in progress';
    }
  }

  /** Resolves when this node has read every entry decided before the call. Rejects with OutcomeUnavailable. */
  async readUpToNow(): Promise<void> {
    const index = await this.readIndex();
    if (this.#options.applied() >= index) return;
    await new Promise<void>((resolve, reject) => {
      // The node may be cut off from the leader after it has received the read index. Without a timeout, it would then
      // wait for the missing entries until it reconnects.
      const giveUp = () => {
        this.#waiting.delete(reader);
        const known = `it has read the decision log up to entry ${this.#options.applied()}`;
        reject(new OutcomeUnavailable(`${known} and needs it up to entry ${index}`));
      };
      const reader: Reader = { index, resolve, timer: setTimeout(giveUp, this.#options.timeout) };
      this.#waiting.add(reader);
    });
  }

  /**
   * Returns a log index that covers every entry decided before the call. Waits a limited time for an election, and then
   * rejects with OutcomeUnavailable. Rejects at once if there is no leader and no election is expected to succeed.
   */
  async readIndex(): Promise<LogIndex> {
    const { log, awaitsLeader, timeout } = this.#options;
    const giveUpAt = performance.now() + 2 * timeout;
    for (;;) {
      try {
        return await this.#askLeader();
      } catch (error) {
        if ((log.leader === null && !awaitsLeader()) || performance.now() >= giveUpAt) throw error;
      }
      await sleep(RETRY_DELAY);
    }
  }

  async #askLeader(): Promise<LogIndex> {
    const { log, self } = this.#options;
    const { leader } = log;
    if (leader === null) throw new OutcomeUnavailable(NO_LEADER);
    try {
      if (leader === self) return await log.readIndex();
      const answer = await this.#ask(leader, { t: 'read-index' });
      if (answer.t === 'read-index-is' && answer.index !== undefined) return answer.index;
    } catch (error) {
      throw new OutcomeUnavailable((error as Error).message);
    }
    throw new OutcomeUnavailable(`node ${leader} is no longer the leader of the decision log`);
  }

  #ask(to: NodeId, request: { t: 'read-index' } | { t: 'outcome'; gid: Gid }): Promise<OutcomeMessage> {
    const { timeout, send } = this.#options;
    return this.#requests.ask(to, timeout, (id) => send(to, { ...request, id }));
  }

  /** Handles a peer's request, or a peer's reply to a request of this node. */
  async onMessage(from: NodeId, message: OutcomeMessage): Promise<void> {
    const { send, log, logger } = this.#options;
    const { id } = message;
    // The peer gets an empty reply. During an election, every strict read can cause several such failures.
    const unanswered = (error: unknown): undefined => {
      logger.debug({ request: message.t }, `could not answer node ${from}: ${(error as Error).message}`);
    };
    switch (message.t) {
      case 'read-index': {
        const index = await log.readIndex().catch(unanswered);
        send(from, { t: 'read-index-is', id, index });
        return;
      }
      case 'outcome': {
        const outcome = await this.#ownOutcome(message.gid).catch(unanswered);
        send(from, { t: 'outcome-is', id, outcome });
        return;
      }
      case 'read-index-is':
      case 'outcome-is':
        this.#requests.onAnswer(from, id, message);
    }
  }

  /** Called when this node has read more log entries. */
  onApplied(): void {
    if (this.#waiting.size === 0) return;
    const applied = this.#options.applied();
    for (const reader of this.#waiting) {
      if (reader.index > applied) continue;
      clearTimeout(reader.timer);
      this.#waiting.delete(reader);
      reader.resolve();
    }
  }
}

function partsOf(gid: Gid): GidParts {
  const parts = parseGid(gid);
  if (parts === undefined) throw new Error(`invalid gid: ${gid}`);
  return parts;
}

/**
 * Whether one of the entries commits `gid`, searching from the newest. A gid appears verbatim in the payload, so a byte
 * search avoids decoding most entries.
 */
function hasCommit(entries: readonly Entry[], gid: Gid): boolean {
  const name = Buffer.from(gid);
  for (let at = entries.length - 1; at >= 0; at--) {
    const { payload } = entries[at];
    if (!Buffer.from(payload.buffer, payload.byteOffset, payload.byteLength).includes(name)) continue;
    const command = decodeCommand(payload);
    if (command?.type === 'commit' && gidsIn(command).includes(gid)) return true;
  }
  return false;
}
