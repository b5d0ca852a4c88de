/**
 * A node's copy of the log, with the indexes up to which it is committed, durable, and delivered to the state machine.
 * It also tracks the hard state that was last passed to storage. The `take` methods collect the changes at the end of
 * each step.
 */
import type { LogIndex } from '../../runtime/ids.ts';
import { Durability } from './durability.ts';
import { invariant } from './invariant.ts';
import { RaftLog } from './log.ts';
import type { Entry, Snapshot } from './entries.ts';
import type { HardState, Outgoing, PersistBatch, Restored } from './types.ts';
import type { VoterCodec } from './voter-lists.ts';

const at = (n: number): LogIndex => n as LogIndex;

export class LogReplica {
  readonly log: RaftLog;
  readonly #durability: Durability;
  readonly #retainEntries: number;
  #saved: HardState;
  /**
   * The last index delivered to the state machine. An entry must be both committed and durable on this node first,
   * because applying it changes PostgreSQL durably, and PostgreSQL must not be ahead of the log after a crash.
   */
  #delivered: LogIndex;
  #compacted: Snapshot | null = null;

  constructor(restored: Restored, retainEntries: number, codec?: VoterCodec) {
    this.log = new RaftLog(restored.snapshot, restored.entries, codec);
    invariant(restored.hardState.term >= this.log.lastTerm, 'the restored term is below that of the log');
    this.#durability = new Durability(restored.hardState, this.log.lastIndex);
    this.#retainEntries = retainEntries;
    this.#saved = restored.hardState;
    this.#delivered = this.log.commit;
  }

  get delivered(): LogIndex {
    return this.#delivered;
  }

  /** The index up to which the current log is durable on this node. */
  get durable(): LogIndex {
    return this.#durability.index;
  }

  get durableHardState(): HardState {
    return this.#durability.hardState;
  }

  /** Records that all storage requests up to `seq` are durable. Returns the messages that were waiting for them. */
  confirm(seq: number): Outgoing[] {
    return this.#durability.confirm(seq);
  }

  /** Compacts the log up to `index`. Does nothing if a snapshot, such as the leader's, already covers that index. */
  compact(index: LogIndex, state: Uint8Array): void {
    invariant(index <= this.#delivered, () => `compacting to ${index}, delivered is ${this.#delivered}`);
    if (index <= (this.log.snapshot?.index ?? 0)) return;
    this.#compacted = this.log.compact(index, state, this.#retainEntries);
  }

  takeCompacted(): Snapshot | null {
    const taken = this.#compacted;
    this.#compacted = null;
    return taken;
  }

  /** Returns the storage request for the changes of this step, or null if nothing changed. */
  takeUnsaved(hardState: HardState): PersistBatch | null {
    const { truncateFrom, snapshot, entries } = this.log.takeUnsaved();
    const changed = hardState.term !== this.#saved.term || hardState.votedFor !== this.#saved.votedFor;
    if (!changed && truncateFrom === null && snapshot === null && entries.length === 0) return null;
    if (truncateFrom !== null) this.#durability.truncate(truncateFrom);
    if (snapshot !== null) this.#durability.truncate(snapshot.index);
    const seq = this.#durability.issue(hardState, this.log.lastIndex);
    this.#saved = hardState;
    return { seq, hardState: changed ? hardState : null, truncateFrom, snapshot, entries };
  }

  /**
   * Returns the messages for sending if all writes so far are durable. Otherwise buffers them until then, and returns
   * none. Within a step, call `takeUnsaved` first, so that the step's own writes count.
   */
  sendAfterSync(outgoing: readonly Outgoing[]): readonly Outgoing[] {
    return this.#durability.sendAfterSync(outgoing);
  }

  /** Returns a snapshot from the leader that the state machine has yet to install, once it is durable on this node. */
  takeSnapshot(): Snapshot | null {
    const { snapshot } = this.log;
    if (snapshot === null || snapshot.index <= this.#delivered || snapshot.index > this.durable) return null;
    this.#delivered = snapshot.index;
    return snapshot;
  }

  takeDeliverable(): Entry[] {
    const upTo = at(Math.min(this.log.commit, this.durable));
    if (upTo <= this.#delivered || (this.log.snapshot?.index ?? 0) > this.#delivered) return [];
    const entries = this.log.slice(at(this.#delivered + 1), upTo);
    this.#delivered = upTo;
    return entries;
  }
}
