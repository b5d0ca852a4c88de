/** The data that nodes exchange about their health; see docs/internals/health.md. All times are in milliseconds. */
import type { NodeId } from '../../../runtime/ids.ts';
import type { NeedsReport } from './shortages.ts';

/** The resources that are timed. A slow resource can delay those after it, so the first slow one is the cause. */
export const RESOURCES = ['processor', 'postgres', 'wal', 'data_dir', 'network'] as const;
export type Resource = (typeof RESOURCES)[number];

/** The time that a trivial operation takes on each resource, as far as it is known. */
export type Latencies = Readonly<Partial<Record<Resource, number | undefined>>>;

export interface HealthSettings {
  /** The latency up to which no node is slow. */
  readonly slowThreshold: number;
  /** If false, impaired nodes are only reported. */
  readonly excludeImpaired: boolean;
  /** Whether a node that has stalled is excluded before `heartbeat.timeout`. */
  readonly excludeEarly: boolean;
}

/** What a node has received from one peer. */
export interface LinkReport {
  readonly peer: NodeId;
  /** The time since the peer's last heartbeat. */
  readonly silence: number;
  /** The `sentAt` of that heartbeat, from which the peer computes the round-trip time. */
  readonly echo?: number | undefined;
}

export interface Slowness {
  readonly resource: Resource;
  readonly latency: number;
  /** The median latency of the other nodes. */
  readonly usual: number;
}

/** The reason why commits should not wait for a node. Exactly one of `slowness` and `cutFrom` is set. */
export interface Impairment {
  readonly node: NodeId;
  readonly slowness?: Slowness | undefined;
  /** Set if the node is quick again: the time for which it still has to remain so. */
  readonly probation?: number | undefined;
  /** A node to which the link is down, in one direction or both. */
  readonly cutFrom?: NodeId | undefined;
  /** Whether the leader ignores the node's requests for admission. */
  readonly isBarred: boolean;
}

/** A part of each heartbeat. */
export interface HealthReport {
  /** The sender's own clock. */
  readonly sentAt: number;
  readonly links: readonly LinkReport[];
  readonly latencies: Latencies;
  /** The part of each latency that the sender's present work can explain. */
  readonly allowance: number;
  /** Whether the sender asks all nodes to time their resources. */
  readonly wantsChecks: boolean;
  /** Whether the sender is a member or is trying to become one. */
  readonly isAvailable: boolean;
  /** Whether the sender reaches enough nodes that also reach each other. */
  readonly canLead: boolean;
  /** What the sender's server was found to lack or to have. Proxies before SINCE_0_11 omit and ignore it. */
  readonly needs?: NeedsReport | undefined;
  /** The sender's conclusions if it is the leader, and otherwise empty. */
  readonly impairments: readonly Impairment[];
}

const OPERATIONS: Readonly<Record<Resource, string>> = {
  processor: 'the wait for a processor',
  postgres: 'an empty query in PostgreSQL',
  wal: "a flush of PostgreSQL's WAL",
  data_dir: 'a flush in data_dir',
  network: 'a round trip to the nearest node',
};

export const describeSlowness = ({ resource, latency, usual }: Slowness): string =>
  `${OPERATIONS[resource]} took ${Math.ceil(latency)} ms, and ${Math.ceil(usual)} ms on the other nodes`;

/** Returns a reason that does not change with each measurement. */
export const reasonOf = ({ slowness, cutFrom }: Impairment): string =>
  slowness === undefined ? `its link to node ${cutFrom} is down` : 'it is far slower than the other nodes';
