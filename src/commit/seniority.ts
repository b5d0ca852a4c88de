import { STEPS } from '../runtime/hybrid-clock.ts';
import type { Gid } from '../runtime/ids.ts';
import { formatGid, parseGid } from './gid.ts';

/** How long a client keeps the priority of a transaction that lost a conflict, in steps of the hybrid clock. */
const SENIORITY = 30_000 * STEPS;

/**
 * Returns the conflict priority, as a clock value, that a client's next transaction inherits. `senior` is the client's
 * earlier transaction that lost a conflict. Returns undefined if there is none, or if it is too old.
 */
export function seniority(senior: Gid | undefined, now: number): number | undefined {
  const clock = senior === undefined ? undefined : parseGid(senior)?.clock;
  return clock !== undefined && now - clock < SENIORITY ? clock : undefined;
}

/** Gives a new gid the highest priority that a transaction without the write lease can inherit. */
export function withFullSeniority(gid: Gid): Gid {
  const parts = parseGid(gid)!;
  return formatGid({ ...parts, clock: Math.max(0, parts.clock - SENIORITY) });
}

/**
 * The gid of a transaction under the write lease is backdated by ten years. The older transaction wins a conflict, so a
 * transaction with the lease always beats a transaction without it.
 */
const HEAD_START = 10 * 365 * 86_400_000 * STEPS;

/** Returns the clock value, and thus the conflict priority, for the gid of a new transaction. */
export const priorityOf = (now: number, senior: Gid | undefined, isLeased: boolean): number =>
  isLeased ? Math.max(0, now - HEAD_START) : (seniority(senior, now) ?? now);

/**
 * Whether a transaction runs under the write lease, in which case the clock value in its gid is backdated by
 * HEAD_START. `wall` is the current time in milliseconds.
 */
export const isLeased = (gid: Gid, wall: number): boolean =>
  wall * STEPS - (parseGid(gid)?.clock ?? Infinity) > HEAD_START / 2;
