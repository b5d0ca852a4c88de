import { assert } from '../../../runtime/assert.ts';
import { RESOURCES, type HealthReport, type Latencies, type Slowness } from './report.ts';
import { lowerMedian } from './samples.ts';

/** A slow node takes at least this many times as long as the others. */
export const SLOW_RATIO = 5;
/** A measurement against a change of phase outweighs this many in favor of it. */
const SETBACK = 3;

// The following times are multiples of `heartbeat.timeout`.
/** How long a node must be slower than the others before it counts as slow. */
const SLOW_AFTER = 1.25;
/** The latency of an empty query from which PostgreSQL counts as slow at once, and with `member.exclude_early`. */
const [FROZEN_AFTER, FROZEN_EARLY] = [1, 0.75];
/** How long a slow node must be quick before it returns. Each relapse doubles the time. */
const FIRST_PROBATION = 2.5;
/** How long one resource must be slow before its figures replace those for which the node became slow. */
const RENAME_AFTER = 2;
const MAX_RELAPSES = 6;
/** The time without slowness for which one relapse is forgotten. */
const FORGET_AFTER = 150;
const JITTER_HALF_LIFE = 2;

interface Comparison extends Pick<HealthReport, 'latencies' | 'allowance'> {
  readonly others: readonly Latencies[];
  readonly threshold: number;
  /** Whether the node is a member or the leader. */
  readonly isAwaited: boolean;
}

type Phase =
  /** `slowFor` grows while the node is slower than the others, and shrinks while it is not. */
  | { readonly name: 'quick'; readonly slowFor: number }
  | { readonly name: 'slow'; readonly slowness: Slowness }
  /** `quickFor` is the reverse of `slowFor`. */
  | { readonly name: 'probation'; readonly slowness: Slowness; readonly quickFor: number };

/** Returns the resource on which a node is far slower than the others, and slower than `threshold`. */
function findSlowness(own: Latencies, others: readonly Latencies[], threshold: number): Slowness | undefined {
  if (RESOURCES.every((resource) => (own[resource] ?? 0) <= threshold)) return undefined;
  const outliers = RESOURCES.flatMap((resource) => {
    const [latency, usual] = [own[resource], lowerMedian(others.flatMap((other) => other[resource] ?? []))];
    return latency === undefined || usual === undefined || latency <= SLOW_RATIO * usual
      ? []
      : [{ resource, latency, usual }];
  });
  const worst = Math.max(...outliers.map(({ latency }) => latency));
  if (worst <= threshold) return undefined;
  // An operation waits for a processor several times, so that wait can be the cause although it is below the threshold.
  return outliers.find(
    ({ resource, latency }) => latency * SLOW_RATIO >= worst && (latency > threshold || resource === 'processor'),
  );
}

/**
 * Decides from a node's latencies over time whether the node is slow.
 *
 *     quick ──▶ slow ◀──▶ probation ──▶ quick
 */
export class SpeedRecord {
  readonly #timeout: number;
  readonly #frozenAfter: number;
  #phase: Phase = { name: 'quick', slowFor: 0 };
  #latest: Slowness | undefined;
  /** The time for which the same resource has been the slow one. */
  #latestFor = 0;
  #jitter = 0;
  /** The number of recent returns. It decreases continuously while the node is quick. */
  #relapses = 0;

  constructor(heartbeatTimeout: number, isEarly = false) {
    this.#frozenAfter = heartbeatTimeout * (isEarly ? FROZEN_EARLY : FROZEN_AFTER);
    this.#timeout = heartbeatTimeout;
  }

  /** Defined while the node is slow or on probation. */
  get slowness(): Slowness | undefined {
    return this.#phase.name === 'quick' ? undefined : this.#phase.slowness;
  }

  /** The remaining time of the probation, if the node is on probation. */
  get probation(): number | undefined {
    return this.#phase.name === 'probation' ? this.#probationLength - this.#phase.quickFor : undefined;
  }

  /** Whether the next decision needs current results of the checks. */
  get needsChecks(): boolean {
    const resource = (this.#latest ?? this.slowness)?.resource;
    return resource !== undefined && resource !== 'network';
  }

  get #probationLength(): number {
    return FIRST_PROBATION * this.#timeout * 2 ** Math.ceil(this.#relapses);
  }

  /** The recent peak of the delays that the scheduling of the node's processes has caused. */
  get jitter(): number {
    return this.#jitter;
  }

  /** Accounts for `elapsed` milliseconds with these latencies. */
  update({ latencies, allowance, others, threshold, isAwaited }: Comparison, elapsed: number): void {
    assert(elapsed >= 0, 'the clock of the health checks has gone back');
    const phase = this.#phase;
    const faded = this.#jitter / 2 ** (elapsed / (JITTER_HALF_LIFE * this.#timeout));
    this.#jitter = Math.max(faded, latencies.processor ?? 0, latencies.postgres ?? 0);
    // A node that is starting or catching up is expected to be slower, and delays no commit.
    const isExempt = !isAwaited && phase.name === 'quick' && phase.slowFor === 0;
    const slowness = isExempt ? undefined : findSlowness(latencies, others, threshold + allowance);
    this.#latestFor = slowness?.resource === this.#latest?.resource ? this.#latestFor + elapsed : 0;
    this.#latest = slowness;
    if (phase.name === 'quick') this.#phase = this.#afterQuick(phase.slowFor, slowness, allowance, elapsed);
    // A latency that the work of catching up may explain proves neither slowness nor recovery.
    else if (slowness !== undefined || findSlowness(latencies, others, threshold) === undefined)
      this.#phase = this.#afterSlow(phase, slowness, elapsed);
    assert(this.probation === undefined || this.probation > 0, 'a node is on probation after its end');
    assert(phase.name !== 'quick' || this.#phase.name !== 'probation', 'a node that was not slow is on probation');
  }

  #afterQuick(slowFor: number, slowness: Slowness | undefined, allowance: number, elapsed: number): Phase {
    this.#relapses = Math.max(0, this.#relapses - elapsed / (FORGET_AFTER * this.#timeout));
    if (slowness === undefined) return { name: 'quick', slowFor: Math.max(0, slowFor - SETBACK * elapsed) };
    const isFrozen = slowness.resource === 'postgres' && slowness.latency - allowance >= this.#frozenAfter;
    if (isFrozen || slowFor + elapsed >= SLOW_AFTER * this.#timeout) return { name: 'slow', slowness };
    return { name: 'quick', slowFor: slowFor + elapsed };
  }

  #afterSlow(phase: Exclude<Phase, { name: 'quick' }>, latest: Slowness | undefined, elapsed: number): Phase {
    const gain = latest === undefined ? elapsed : -SETBACK * elapsed;
    const quickFor = (phase.name === 'probation' ? phase.quickFor : 0) + gain;
    const slowness = latest !== undefined && this.#latestFor >= RENAME_AFTER * this.#timeout ? latest : phase.slowness;
    if (quickFor <= 0) return { name: 'slow', slowness };
    if (quickFor < this.#probationLength) return { name: 'probation', slowness, quickFor };
    this.#relapses = Math.min(MAX_RELAPSES, this.#relapses + 1);
    return { name: 'quick', slowFor: 0 };
  }
}
