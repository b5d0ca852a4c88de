import type { NodeId } from '../../../src/runtime/ids.ts';
import type { Loop, Process } from '../loop.ts';
import type { Rng } from '../rng.ts';
import type { HeadStartMessage } from '../../../src/replication/core/offer.ts';

/** A row change, which counts as one byte. */
export interface Row {
  readonly writer: number;
  /** The log index that the origin had committed when it wrote the row. */
  readonly seen: number;
  /** True once the client knows that the row is rolled back. */
  isReportedUndone: boolean;
  /** Whether the origin has skipped the row's foreign keys. */
  readonly isUnchecked: boolean;
}

/** What a node's origin and member share. */
export interface Host {
  readonly id: NodeId;
  readonly loop: Loop;
  readonly rng: Rng;
  readonly process: Process;
  readonly counts: Counts;
  /** The index up to which the node has committed the log. */
  readonly committed: number;
  peers(): NodeId[];
  send(to: NodeId, message: HeadStartMessage): void;
  /** Runs an action after a random delay with this mean, unless the node dies first. */
  later(mean: number, action: () => void): void;
}

export interface Counts {
  adopted: number;
  /** The replies that had to wait for a withdrawal. */
  delayed: number;
  /** The milliseconds of the longest such wait. */
  longestDelay: number;
}

export class BrokenRule extends Error {}

export function check(holds: boolean, rule: string): void {
  if (!holds) throw new BrokenRule(rule);
}
