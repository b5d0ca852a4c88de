export interface Point {
  readonly minute: number;
  readonly value: number;
}

/** Caches, pools, the decision log and its list of recent commits fill during this time. */
const WARM_UP_MINUTES = 12;
export const SHORTEST_JUDGED_MINUTES = 20;
const TOLERATED_SHARE = 0.03;

const lowestDecile = (values: number[]): number => values.sort((a, b) => a - b)[Math.floor(values.length / 10)];

/**
 * Divides the time after the warm-up into thirds. Returns their lowest deciles if each exceeds the one before by more
 * than `noise` and by more than 3 %. A single step, a peak and a sawtooth are no steady growth.
 */
export function steadyGrowth(points: readonly Point[], noise: number): number[] | undefined {
  const end = points.at(-1)?.minute ?? 0;
  if (end < SHORTEST_JUDGED_MINUTES) return undefined;
  const thirdOf = ({ minute }: Point): number => Math.ceil((3 * (minute - WARM_UP_MINUTES)) / (end - WARM_UP_MINUTES));
  const levels = [1, 2, 3].map((third) =>
    lowestDecile(points.filter((one) => thirdOf(one) === third).map(({ value }) => value)),
  );
  const rises = (i: number): boolean => levels[i + 1] - levels[i] > Math.max(noise, TOLERATED_SHARE * levels[i]);
  return rises(0) && rises(1) ? levels : undefined;
}
