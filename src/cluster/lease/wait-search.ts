import { performance } from 'node:perf_hooks';
import { LEASE_TIMES } from '../../commit/core/lease-times.ts';
import type { LeaseRequest } from '../../ports/lease.ts';
import type { Gid } from '../../runtime/ids.ts';
import type { Wait } from '../core/lease/long-transactions.ts';
import type { LocalNode, Replica } from '../ports.ts';

/** A vertex of the wait-for graph: a backend's process ID, or the name of a request for an advisory lock. */
type Vertex = number | string;

export interface WaitSearchOptions {
  readonly node: () => LocalNode;
  readonly replica: Pick<Replica, 'standIns' | 'lockWaits'>;
  readonly advisoryWaits: () => Iterable<readonly [waiter: Vertex, holder: Vertex]>;
}

type Transactions = ReadonlyMap<Gid, { readonly request: LeaseRequest }>;

/** Polls this node's lock waits and reports them to the core, which detects the deadlocks that span several nodes. */
export class WaitSearch {
  readonly #options: WaitSearchOptions;
  readonly #transactions: Transactions;
  #found: readonly Wait[] = [];
  #beganAt: number | undefined;
  #endedAt = 0;
  #wasNeeded = false;

  constructor(options: WaitSearchOptions, transactions: Transactions) {
    this.#options = options;
    this.#transactions = transactions;
  }

  standInsAwaitedBy(gid: Gid): Gid[] {
    const { long } = this.#options.node().core.leases;
    const holders = this.#found.filter(([waiter]) => waiter === gid).map(([, holder]) => holder as Gid);
    return holders.filter((holder) => long.backendOf(holder) !== undefined);
  }

  /**
   * Starts a poll when it is due, or reports how long the current poll has taken. Must be called at short intervals.
   */
  tick(now: number): void {
    const node = this.#options.node();
    if (this.#beganAt !== undefined) return node.step({ type: 'lease-silence', duration: now - this.#beganAt });
    if (now - this.#endedAt < LEASE_TIMES.waitPollInterval) return;
    const wasNeeded = this.#wasNeeded;
    this.#wasNeeded = node.core.leases.needsWaits(now);
    if (this.#wasNeeded) void this.#search(now);
    else if (wasNeeded) this.#report([]);
  }

  async #search(now: number): Promise<void> {
    this.#beganAt = now;
    // Use only the transactions that are open both before and after the query. Otherwise a backend's new transaction
    // could inherit the waits of its previous transaction.
    const before = [...this.#transactions.values()].map(({ request }) => request);
    const graph = new Map<Vertex, readonly Vertex[]>(await this.#options.replica.lockWaits());
    const open = before.filter(({ gid }) => this.#transactions.has(gid));
    this.#beganAt = undefined;
    this.#endedAt = performance.now();
    this.#addAdvisoryWaits(graph, open);
    this.#report(this.#reduceGraph(graph, new Map(open.map(({ backend, gid }) => [backend, gid]))));
  }

  #report(waits: readonly Wait[]): void {
    this.#found = waits;
    this.#options.node().step({ type: 'lease-waits', waits });
  }

  /**
   * Adds the waits for advisory locks to the graph. A backend that owns a lock is added only if it is waiting itself,
   * because only a waiting backend can be part of a deadlock.
   */
  #addAdvisoryWaits(graph: Map<Vertex, readonly Vertex[]>, open: readonly LeaseRequest[]): void {
    const { claims } = this.#options.node().core.leases;
    const waits = [...this.#options.advisoryWaits()];
    const forScopes = open.filter(({ gid }) => claims.get(gid)?.claim.wanted !== undefined);
    const waiting = new Set([...graph.keys(), ...waits.map(([one]) => one), ...forScopes.map((one) => one.backend)]);
    for (const [waiter, holder] of waits)
      if (typeof holder === 'string' || waiting.has(holder)) graph.set(waiter, [...(graph.get(waiter) ?? []), holder]);
  }

  /**
   * Reduces the graph to the vertices that other nodes can identify: gids and advisory locks. If A waits for a backend
   * without a gid, and that backend waits for B, the result has an edge from A to B.
   */
  #reduceGraph(graph: ReadonlyMap<Vertex, readonly Vertex[]>, own: ReadonlyMap<number, Gid>): Wait[] {
    const { standIns } = this.#options.replica;
    const nameOf = (vertex: Vertex): string | undefined => (typeof vertex === 'string' ? vertex : own.get(vertex));
    const waits: Wait[] = [];
    for (const [start, next] of graph) {
      const waiter = nameOf(start);
      if (waiter === undefined) continue;
      const reached = new Set(next);
      for (const vertex of reached) {
        const holder = nameOf(vertex) ?? standIns.gidOf(Number(vertex));
        if (holder !== undefined) waits.push([waiter, holder]);
        else for (const further of graph.get(vertex) ?? []) reached.add(further);
      }
    }
    return waits;
  }
}
