import { STEPS } from '../runtime/hybrid-clock.ts';
import type { Gid } from '../runtime/ids.ts';
import { parseGid } from './gid.ts';

/** Steps of the clock for which a transaction that lost a conflict lends its priority to those that follow it. */
const SENIORITY = 30_000 * STEPS;

/** The clock reading that a lost transaction lends to its client's next one; undefined when that is too long ago. */
export function seniority(senior: Gid | undefined, now: number): number | undefined {
  const clock = senior === undefined ? undefined : parseGid(senior)?.clock;
  return clock !== undefined && now - clock < SENIORITY ? clock : undefined;
}

/** Ten years. A transaction under the write lease gets so early a clock reading that it wins against all others. */
const HEAD_START = 10 * 365 * 86_400_000 * STEPS;

/** The clock reading for the name of a transaction that begins now. */
export const priorityOf = (now: number, senior: Gid | undefined, isLeased: boolean): number =>
  isLeased ? Math.max(0, now - HEAD_START) : (seniority(senior, now) ?? now);

/** `wall` is the time in milliseconds. */
export const isLeased = (gid: Gid, wall: number): boolean =>
  wall * STEPS - (parseGid(gid)?.clock ?? Infinity) > HEAD_START / 2;
