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
