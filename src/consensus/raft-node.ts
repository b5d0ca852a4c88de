/**
 * The driver of a Raft core: passes events to the core one at a time, and executes the effects. The core makes every
 * decision. Storage and transport are interfaces, so that a simulator can run this class too.
 *
 * The driver never waits for storage. It processes further events during a sync, and their writes share the next sync.
 * The core itself buffers the messages that must wait for durability.
 */
import type { LogIndex, NodeId } from '../runtime/ids.ts';
import type { Floor } from './core/floor.ts';
import type { LogPosition } from './core/log-position.ts';
import type { Message } from './core/messages.ts';
import { RaftCore } from './core/raft-core.ts';
import type { Entry, Snapshot } from './core/entries.ts';
import type {
  Effects,
  Leadership,
  PersistBatch,
  ProposalAnswer,
  RaftConfig,
  RaftEvent,
  ReadAnswer,
  RejectReason,
  Restored,
  Role,
} from './core/types.ts';
import type { Storage } from './log-store.ts';
import { RaftClock, type RaftClockOptions } from './raft-clock.ts';

/** The state machine's callbacks, which are called in event order. A handler may call the node, but must not throw. */
interface RaftHandlers {
  /** Replaces the state machine with a snapshot, which was either read at startup or sent by the leader. */
  install(snapshot: Snapshot): void;
  /** Delivers entries that are committed and locally durable, including no-ops, in order and once per process. */
  committed(entries: readonly Entry[]): void;
  leadership(leadership: Leadership): void;
  /** Reports that the node has stopped after a storage error or a violated invariant. The process must be restarted. */
  failed(error: Error): void;
}

export interface RaftNodeOptions {
  readonly config: RaftConfig;
  readonly restored: Restored;
  readonly storage: Storage;
  /** Sends a message without blocking or guaranteeing delivery. Must not modify it: its entries belong to the log. */
  readonly send: (to: NodeId, message: Message) => void;
  readonly handlers: RaftHandlers;
  /** The options of the built-in clock. If they are omitted, the caller must call `tick`. */
  readonly clock?: RaftClockOptions;
}

export interface RaftStatus {
  readonly id: NodeId;
  readonly role: Role;
  readonly term: number;
  readonly leader: NodeId | null;
  readonly ready: boolean;
  readonly commitIndex: LogIndex;
  readonly deliveredIndex: LogIndex;
  readonly durableIndex: LogIndex;
  readonly firstIndex: LogIndex;
  readonly lastIndex: LogIndex;
  readonly lastTerm: number;
  readonly snapshotIndex: LogIndex;
}

/** This node could not provide a read index. The request had no effect, so it can be retried. */
export class ReadRefused extends Error {
  readonly reason: RejectReason;
  readonly leader: NodeId | null;

  constructor(reason: RejectReason, leader: NodeId | null) {
    super(`no read index: ${reason}`);
    this.name = 'ReadRefused';
    this.reason = reason;
    this.leader = leader;
  }
}

interface PendingRead {
  readonly resolve: (index: LogIndex) => void;
  readonly reject: (error: Error) => void;
}

export class RaftNode {
  readonly #core: RaftCore;
  readonly #options: RaftNodeOptions;
  #state: 'new' | 'running' | 'ended' = 'new';
  /** The effects that await execution. They accumulate only when a handler calls back into the node. */
  #effects: Effects[] = [];
  #carryingOut = false;
  /**
   * The sequence number of the last storage request that has become durable and is not yet reported. Otherwise 0.
   */
  #confirmed = 0;
  #reads = new Map<number, PendingRead>();
  #nextRead = 1;
  readonly #clock: RaftClock | undefined;

  constructor(options: RaftNodeOptions) {
    this.#options = options;
    this.#core = new RaftCore(options.config, options.restored);
    if (options.clock !== undefined) this.#clock = new RaftClock(this, options.clock);
  }

  start(): void {
    if (this.#state !== 'new') throw new Error('could not start the Raft node: it was already started or stopped');
    this.#state = 'running';
    const { restored, handlers } = this.#options;
    if (restored.snapshot !== null) handlers.install(restored.snapshot);
    this.#clock?.start();
  }

  /** Stops the node after storage has completed its requests. A leader can call `transferLeadership` first. */
  async stop(): Promise<void> {
    if (this.#state === 'ended') return;
    this.#end();
    await this.#options.storage.close();
  }

  /**
   * Advances time by one tick, the unit of electionTicks and heartbeatTicks. Do not deliver the ticks that a stalled
   * process has missed: a leader would time out its followers before it has read their messages.
   */
  tick(): void {
    this.#step({ type: 'tick' });
  }

  /** The number of upcoming ticks in which no timeout expires and no heartbeat is due. */
  get uneventfulTicks(): number {
    return this.#core.uneventfulTicks;
  }

  /**
   * Handles a message from a peer. Entry payloads are retained without a copy, so they must not be views into a receive
   * buffer that is large or reused.
   */
  receive(from: NodeId, message: Message): void {
    this.#step({ type: 'message', from, message });
  }

  /**
   * Proposes an entry, and returns at once. An accepted entry is appended but not yet committed. It is committed if the
   * `committed` handler later delivers this index with the same term, and lost if the term differs. The handler never
   * delivers the entry before this call returns. `payload` must not be modified afterwards.
   */
  propose(payload: Uint8Array, expectedTerm: number): ProposalAnswer {
    const answer = this.#step({ type: 'propose', payload, expectedTerm })?.proposal ?? null;
    if (answer !== null) return answer;
    return { accepted: false, reason: 'not-leader', term: this.#core.term, leader: null, definitive: false };
  }

  /**
   * Resolves with a read index once a majority has confirmed this node's leadership. Rejects with ReadRefused if the
   * node is not the leader, has yet to apply the first entry of its term, is overloaded, or steps down first.
   */
  readIndex(): Promise<LogIndex> {
    return new Promise((resolve, reject) => {
      const context = this.#nextRead++;
      this.#reads.set(context, { resolve, reject });
      if (this.#step({ type: 'readIndex', context }) !== null) return;
      this.#reads.delete(context);
      reject(new ReadRefused('not-leader', null));
    });
  }

  /** Compacts the log. `state` is the state machine after the entry at `index`, which must have been delivered. */
  compact(index: LogIndex, state: Uint8Array): void {
    this.#step({ type: 'compact', index, state });
  }

  transferLeadership(to: NodeId): void {
    this.#step({ type: 'transferLeadership', to });
  }

  campaign(): void {
    this.#step({ type: 'campaign' });
  }

  /** Reports that another voter's process has ended. If that voter was the leader, an election starts early. */
  stopped(voter: NodeId): void {
    this.#step({ type: 'stopped', voter });
  }

  /** Lets this node vote and count toward majorities. Call this only after the voting right has been persisted. */
  grantVotingRight(): void {
    this.#step({ type: 'counts' });
  }

  setObservers(observers: readonly NodeId[]): void {
    this.#step({ type: 'observers', observers });
  }

  /** Makes one of two voters the only voter. `payload` is the entry that records this. */
  continueAlone(payload: Uint8Array): void {
    this.#step({ type: 'continueAlone', payload });
  }

  get voters(): readonly NodeId[] {
    return this.#core.voters;
  }

  get voterLists(): readonly (readonly NodeId[])[] {
    return this.#core.voterLists;
  }

  /** Returns the entries `from` to `to` inclusive from memory. Uncommitted entries among them may still be replaced. */
  entries(from: LogIndex, to: LogIndex): readonly Entry[] {
    return this.#core.entries(from, to);
  }

  get position(): LogPosition | undefined {
    return this.#core.position;
  }

  get isBelowFloor(): boolean {
    return this.#core.isBelowFloor;
  }

  get isFloorPartial(): boolean {
    return this.#core.isFloorPartial;
  }

  get awaitsEntry(): boolean {
    return this.#core.awaitsEntry;
  }

  setFloor(floor: Floor | null): void {
    this.#step({ type: 'floor', floor });
  }

  get status(): RaftStatus {
    const { id, role, term, leader, ready, commitIndex, deliveredIndex, durableIndex } = this.#core;
    const { firstIndex, lastIndex, lastTerm, snapshot } = this.#core;
    const snapshotIndex = snapshot?.index ?? (0 as LogIndex);
    return {
      id,
      role,
      term,
      leader,
      ready,
      commitIndex,
      deliveredIndex,
      durableIndex,
      firstIndex,
      lastIndex,
      lastTerm,
      snapshotIndex,
    };
  }

  #step(event: RaftEvent): Effects | null {
    if (this.#state !== 'running') return null;
    if (event.type !== 'tick') this.#clock?.catchUp();
    let effects: Effects;
    try {
      effects = this.#core.step(event);
    } catch (error) {
      this.#fail(error);
      return null;
    }
    if (event.type !== 'tick') this.#clock?.adjust();
    this.#effects.push(effects);
    if (!this.#carryingOut) this.#carryOutAll();
    return effects;
  }

  #carryOutAll(): void {
    this.#carryingOut = true;
    try {
      for (let next = this.#effects.shift(); next !== undefined; next = this.#effects.shift()) this.#carryOut(next);
    } catch (error) {
      this.#fail(error);
    } finally {
      this.#carryingOut = false;
    }
  }

  #carryOut(effects: Effects): void {
    const { storage, send, handlers } = this.#options;
    if (effects.persist !== null) this.#persist(effects.persist);
    if (effects.compact !== null) storage.compact(effects.compact).catch((error: unknown) => this.#fail(error));
    for (const { to, message } of effects.messages) send(to, message);
    if (effects.install !== null) handlers.install(effects.install);
    if (effects.committed.length > 0) handlers.committed(effects.committed);
    if (effects.leadership !== null) handlers.leadership(effects.leadership);
    for (const read of effects.reads) this.#answer(read);
  }

  #persist(batch: PersistBatch): void {
    this.#options.storage.append(batch).then(
      () => this.#persisted(batch.seq),
      (error: unknown) => this.#fail(error),
    );
  }

  /** Passes a storage confirmation to the core. One sync confirms many requests, so they are merged into one event. */
  #persisted(seq: number): void {
    const first = this.#confirmed === 0;
    this.#confirmed = seq;
    if (!first) return;
    queueMicrotask(() => {
      const confirmed = this.#confirmed;
      this.#confirmed = 0;
      this.#step({ type: 'persisted', seq: confirmed });
    });
  }

  #answer(answer: ReadAnswer): void {
    const read = this.#reads.get(answer.context);
    this.#reads.delete(answer.context);
    if (answer.ok) read?.resolve(answer.index);
    else read?.reject(new ReadRefused(answer.reason, answer.leader));
  }

  #fail(error: unknown): void {
    if (this.#state === 'ended') return;
    this.#end();
    this.#options.handlers.failed(error instanceof Error ? error : new Error(String(error)));
  }

  #end(): void {
    this.#state = 'ended';
    this.#clock?.stop();
    this.#effects = [];
    for (const read of this.#reads.values()) read.reject(new ReadRefused('not-leader', null));
    this.#reads.clear();
  }
}
