import { LEASE_TIMES } from '../../../commit/core/lease-times.ts';
import type { Contention } from '../../../ports/lease.ts';
import type { NodeId } from '../../../runtime/ids.ts';
import { Overlap, overlap, type Scope } from '../../../sql/core/scopes.ts';
import type { Blocker } from './claim.ts';
import type { Wait } from './long-transactions.ts';
import type { LeaseNodeSettings } from './settings.ts';
import { neverWaits, type ScopeHolder } from './verdict.ts';
import { WaitGraph } from './wait-graph.ts';

/**
 * The arbiter's part in stepping back (docs/internals/lease.md). Chooses the statements that run under a savepoint, and
 * keeps the request of a statement that has stepped back out of the queue until one of its blockers ends.
 */
export class StepBacks<Entry extends ScopeHolder & { readonly node: NodeId }> {
  readonly #settings: LeaseNodeSettings;
  readonly #entries: ReadonlyMap<string, Entry>;
  /** The claims whose requests are suspended, each with the time at which its blockers were last reported. */
  readonly #suspended = new Map<Entry, number>();
  /** The transactions that had ended by the last round, but still appeared in the reported lock waits. */
  #endedBlockers: ReadonlySet<string> = new Set();
  #lastWriter: NodeId | undefined;
  #writerChangedAt = -Infinity;

  constructor(settings: LeaseNodeSettings, entries: ReadonlyMap<string, Entry>) {
    this.#settings = settings;
    this.#entries = entries;
  }

  get any(): boolean {
    return this.#suspended.size > 0;
  }

  /** Suspends the claim's request if its statement has stepped back. Returns whether the request is suspended. */
  suspend(entry: Entry): boolean {
    if (entry.claim.awaited !== undefined && !this.#suspended.has(entry)) this.#suspended.set(entry, -Infinity);
    return this.#suspended.has(entry);
  }

  forget(entry: Entry): void {
    this.#suspended.delete(entry);
  }

  *waits(): Iterable<Wait> {
    for (const { claim } of this.#suspended.keys()) for (const gid of claim.awaited ?? []) yield [claim.gid, gid];
  }

  /**
   * Returns the claims whose requests must enter the queue. A request in a cycle of waits is among them: its statement
   * runs again without a savepoint, so that only actual lock waits lead to a deadlock error.
   */
  resume(onServers: readonly Wait[]): Entry[] {
    if (!this.any) return [];
    const graph = new WaitGraph([...onServers, ...this.waits()]);
    const isInCycle = ({ claim }: Entry): boolean =>
      claim.awaited?.some((gid) => graph.hasPath(gid, claim.gid)) === true;
    const resumed = [...this.#suspended.keys()].filter((entry) => !this.#hasAllBlockers(entry) || isInCycle(entry));
    for (const entry of resumed) this.forget(entry);
    return resumed;
  }

  #hasAllBlockers({ claim }: Entry): boolean {
    return claim.awaited?.every((gid) => this.#entries.has(gid)) === true;
  }

  /** Returns the suspended requests that are due for a report of their blockers. */
  *reports(now: number): Iterable<readonly [Entry, Blocker[]]> {
    for (const [entry, reportedAt] of this.#suspended) {
      if (now - reportedAt < LEASE_TIMES.blockersInterval(this.#settings)) continue;
      this.#suspended.set(entry, now);
      const { awaited = [], wanted = [] } = entry.claim;
      const blockers = awaited.flatMap((gid) => this.#entries.get(gid)?.claim ?? []);
      yield [
        entry,
        blockers.map(({ gid, backend, held, released = [] }) => {
          const table = wanted.find((scope) => mayWaitFor([scope], [...held, ...released]))?.table ?? '';
          return { gid, backend, table, mayDeadlock: false };
        }),
      ];
    }
  }

  /**
   * Resets the idle time of the statements whose blocker has just ended. They are about to get their locks, so no
   * request may pass them on account of the time that they have spent waiting.
   */
  markUnblocked(onServers: readonly Wait[], now: number): void {
    const ended = new Set(onServers.map(([, holder]) => holder).filter((gid) => !this.#entries.has(gid)));
    const justEnded = [...ended].filter((gid) => !this.#endedBlockers.has(gid));
    this.#endedBlockers = ended;
    if (justEnded.length === 0) return;
    const graph = new WaitGraph(onServers);
    for (const [gid, { times }] of this.#entries)
      if (justEnded.some((blocker) => graph.hasPath(gid, blocker))) times.active = now;
  }

  /** Must be called before each grant. Returns undefined if the statement needs no savepoint. */
  contentionOf(entry: Entry, now: number): Contention | undefined {
    const { lease } = this.#settings;
    if ((this.#lastWriter ?? entry.node) !== entry.node) this.#writerChangedAt = now;
    this.#lastWriter = entry.node;
    const wanted = entry.claim.wanted?.filter((scope) => scope.mode !== 'use' && !neverWaits(scope)) ?? [];
    if (wanted.length === 0 || this.#hasAllBlockers(entry)) return undefined;
    // A young transaction will probably end soon. It justifies a savepoint only if a blocked statement would delay
    // writers of other rows, which takes an inexact scope and writers on several nodes.
    const hasSeveralWriters = now - this.#writerChangedAt < LEASE_TIMES.longPatience(lease);
    const inexact = hasSeveralWriters ? wanted.filter(({ isExact }) => !isExact) : [];
    let contention: Contention | undefined;
    for (const other of this.#entries.values()) {
      const { database, held, running, released } = other.claim;
      if (other === entry || database !== entry.claim.database) continue;
      if (other.node !== entry.node && mayWaitFor(wanted, running)) return 'passed';
      if (contention !== undefined) continue;
      // On a saturated cluster, even a quick transaction spends a long time waiting for its scopes.
      const { began, active } = other.times;
      const isYoung = now - active < LEASE_TIMES.slowBlockerAfter(lease) && now - began < lease.patience;
      if (mayWaitFor(isYoung ? inexact : wanted, held) || mayWaitFor(wanted, released)) contention = 'possible';
      // Requests of one node are granted together, so a later request may get the row first.
      else if (mayWaitFor(inexact, other.claim.wanted)) contention = 'possible';
    }
    return contention;
  }
}

/**
 * Whether a statement may wait for a lock in `held`. The consumers of a queue claim its whole table with SKIP LOCKED
 * and then each update their own row, so that combination does not count.
 */
const mayWaitFor = (wanted: readonly Scope[], held: readonly Scope[] | undefined): boolean =>
  held !== undefined &&
  wanted.some((scope) =>
    held.some((one) => !(scope.isExact && !one.isExact && neverWaits(one)) && overlap(scope, one) !== Overlap.none),
  );
