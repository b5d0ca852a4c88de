import type { TurnMessage } from '../../cluster/messages.ts';
import type { LogState } from '../../commit/core/log-state.ts';
import type { SequenceCommit, SequenceMover, SequenceNeed, SequenceWait } from '../../ports/schema.ts';
import { withTimeout } from '../../runtime/deadline.ts';
import type { LogIndex, NodeId } from '../../runtime/ids.ts';
import type { AllocationWriter } from './allocation-writer.ts';
import type { SequenceOrder } from './blocks/sequence-order.ts';
import type { View } from './core/types.ts';
import { DatabaseSequences, type DatabaseSequencesOptions } from './database-sequences.ts';

/** The milliseconds for which a proxy that stops waits for its last reservations. */
const STOP_TIMEOUT = 1000;

export interface ClusterSequencesOptions extends DatabaseSequencesOptions {
  readonly mover: AllocationWriter;
  readonly core: () => {
    readonly logState: Pick<LogState, 'members' | 'membershipId' | 'lastCommit'>;
    readonly committed: LogIndex;
    readonly epoch: number;
  };
  /** Whether a node has a version before SINCE_0_11, so that `blocks` keeps the order. */
  readonly isMixed: () => boolean;
  readonly blocks: SequenceOrder;
}

const noWait = (refused?: string): SequenceWait => ({ granted: { refused }, end: () => undefined });

/** Gives this node's statements their turns at sequences, in all databases (docs/internals/sequences.md). */
export class ClusterSequences implements SequenceMover {
  readonly reportUnordered: SequenceMover['reportUnordered'];
  readonly #options: ClusterSequencesOptions;
  readonly #databases = new Map<string, DatabaseSequences>();
  /** Undefined while this node is not a member. */
  #view: View | undefined;
  /** The log's latest view, which begins here once this node has the reservations that former members have made. */
  #next: (View & { readonly after: LogIndex }) | undefined;
  #epoch = 0;
  #isStopped = false;
  /** When this node's last epoch ended. */
  #excludedAt = -Infinity;

  constructor(options: ClusterSequencesOptions) {
    this.#options = options;
    this.reportUnordered = (database, sequences) => options.blocks.reportUnordered(database, sequences);
  }

  /** Follows the membership. Must be called after each event that the node handles. */
  follow(): void {
    const { logState, committed, epoch } = this.#options.core();
    const { members, membershipId: id, lastCommit } = logState;
    const own = members.get(this.#options.self) === epoch && !this.#isStopped ? epoch : 0;
    if (own !== this.#epoch) this.#beginEpoch(own);
    if (own === 0 || id === this.#view?.id) return;
    if (id !== this.#next?.id) this.#next = { id, members: new Map(members), after: lastCommit };
    if (committed < this.#next.after && this.#view !== undefined) return;
    this.#view = this.#next;
    for (const sequences of this.#databases.values()) sequences.setView(this.#view);
  }

  #beginEpoch(epoch: number): void {
    if (this.#databases.size > 0) this.#excludedAt = performance.now();
    for (const database of [...this.#databases.keys()]) this.forgetDatabase(database);
    [this.#epoch, this.#view] = [epoch, undefined];
  }

  #of(database: string): DatabaseSequences | undefined {
    const known = this.#databases.get(database);
    if (known !== undefined || this.#view === undefined) return known;
    const created = new DatabaseSequences(database, this.#view, this.#excludedAt, this.#options);
    this.#databases.set(database, created);
    return created;
  }

  beginTurn(database: string, need: SequenceNeed): SequenceWait {
    const { isMixed, blocks } = this.#options;
    if (isMixed()) return blocks.beginTurn(database, need.sequences);
    return this.#of(database)?.beginTurn(need) ?? noWait();
  }

  check(database: string, commit: SequenceCommit): SequenceWait {
    return this.#of(database)?.check(commit) ?? noWait((commit.uses.at(0)?.oid ?? commit.altered.at(0))?.toString());
  }

  changed(database: string, names?: readonly string[]): void {
    const { isMixed, blocks } = this.#options;
    if (isMixed()) blocks.changed(database, names);
    (names === undefined ? this.#databases.get(database) : this.#of(database))?.changed(names);
  }

  onMessage(from: NodeId, { database, message }: TurnMessage): void {
    this.#of(database)?.onMessage(from, message);
  }

  /** Disconnects from a database. The next move there connects again. */
  leave(database: string): Promise<void> {
    return this.#options.mover.leave(database);
  }

  forgetDatabase(database: string): void {
    this.#databases.get(database)?.close();
    this.#databases.delete(database);
    this.#options.blocks.forgetDatabase(database);
  }

  /** Must precede this node's departure, and follow the end of its sessions. */
  async reserveExactly(): Promise<void> {
    const all = Promise.all(Array.from(this.#databases.values(), (sequences) => sequences.reserveExactly()));
    await withTimeout<unknown>(all, STOP_TIMEOUT, undefined);
  }

  async stop(): Promise<void> {
    this.#isStopped = true;
    this.#beginEpoch(0);
    this.#options.blocks.stop();
    await this.#options.mover.stop();
  }
}
