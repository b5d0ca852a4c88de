import { parseGid } from '../commit/gid.ts';
import type { Gid, NodeId } from '../runtime/ids.ts';
import type { NodeCore } from './core/node-core.ts';

/** A transaction whose commit is in progress on this node, as shown to operators. */
export interface InDoubt {
  readonly gid: Gid;
  readonly origin: NodeId;
  readonly database: string;
  readonly state: 'preparing' | 'prepared' | 'voting' | 'proposed' | 'decided';
  readonly ageMs: number;
  /** Descriptions of what the transaction waits for, such as `the votes of nodes 3`. */
  readonly waitsFor: readonly string[];
}

const OWN_STATES = {
  preparing: 'preparing',
  collecting: 'voting',
  grouped: 'voting',
  proposing: 'proposed',
  decided: 'decided',
  aborting: 'prepared',
} as const;

const REMOTE_STATES = {
  waiting: 'preparing',
  applying: 'preparing',
  failed: 'preparing',
  displaced: 'decided',
  missing: 'decided',
  prepared: 'prepared',
  decided: 'decided',
  'rolling-back': 'prepared',
} as const;

/**
 * Lists the transactions that are in doubt on this node, both its own and its peers'. The age of a peer's transaction
 * counts from when this node first saw it. The time in its gid is unsuitable, because it may come from any node's
 * clock.
 */
export class InDoubtList {
  readonly #core: () => Pick<NodeCore, 'coordinator' | 'participant'>;
  readonly #self: NodeId;
  readonly #firstSeenAt = new Map<Gid, number>();

  constructor(core: () => Pick<NodeCore, 'coordinator' | 'participant'>, self: NodeId) {
    this.#core = core;
    this.#self = self;
  }

  /** Records when each transaction of a peer was first seen. Called at each tick, with monotonic milliseconds. */
  track(now: number): void {
    const { participant } = this.#core();
    for (const gid of this.#firstSeenAt.keys()) if (participant.state(gid) === undefined) this.#firstSeenAt.delete(gid);
    for (const gid of participant.gids()) if (!this.#firstSeenAt.has(gid)) this.#firstSeenAt.set(gid, now);
  }

  /**
   * Returns, for metrics, the number of transactions in doubt and the age in milliseconds of the oldest undecided one.
   */
  summary(now: number): { readonly count: number; readonly oldest: number } {
    const { coordinator, participant } = this.#core();
    const own = coordinator.list();
    const remote = participant.list();
    const begun = [
      ...own.filter(({ phase }) => OWN_STATES[phase] !== 'decided').map((one) => one.begun),
      ...remote
        .filter(({ state }) => REMOTE_STATES[state] !== 'decided')
        .map(({ gid }) => this.#firstSeenAt.get(gid) ?? now),
    ];
    return { count: own.length + remote.length, oldest: now - begun.reduce((first, at) => Math.min(first, at), now) };
  }

  list(now: number): readonly InDoubt[] {
    const { coordinator, participant } = this.#core();
    const own = coordinator.list().map(({ gid, database, phase, begun, waitsFor }) => ({
      gid,
      database,
      origin: this.#self,
      state: OWN_STATES[phase],
      ageMs: Math.round(now - begun),
      waitsFor: [waitsFor],
    }));
    const remote = participant.list().map(({ gid, database, state, waitsFor }) => ({
      gid,
      database,
      origin: parseGid(gid)?.node ?? this.#self,
      state: REMOTE_STATES[state],
      ageMs: Math.round(now - (this.#firstSeenAt.get(gid) ?? now)),
      waitsFor: [waitsFor],
    }));
    return [...own, ...remote];
  }
}
