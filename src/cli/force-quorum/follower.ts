/** What differs if the survivor is a follower, for which no commit has waited. */
import type { Resolution } from '../../commit/core/salvage.ts';
import type { LogEntry } from '../../commit/core/types.ts';
import type { LogIndex } from '../../runtime/ids.ts';
import { plural } from '../../runtime/plural.ts';

/**
 * Gives up all commits after the first that is lost, so that the data is a state that the cluster has had. A follower
 * replays in parallel, so it can have prepared later ones. `hasGap` means that one is lost before the plan begins.
 */
export function untilFirstLoss(plan: readonly Resolution[], hasGap: boolean): Resolution[] {
  const first = hasGap ? 0 : plan.findIndex(({ action }) => action === 'lost');
  return plan.map((one, at) =>
    first !== -1 && at >= first && one.action === 'commit' ? { ...one, action: 'lost' } : one,
  );
}

/** Returns the first lines of the report. `committed` is the last entry that PostgreSQL has committed. */
export function describeFollower(
  node: number,
  entries: readonly LogEntry[],
  plan: readonly Resolution[],
  committed: LogIndex,
): string[] {
  const indexesOf = (wanted: Resolution['action']): LogIndex[] => [
    ...new Set(plan.flatMap(({ action, index }) => (action === wanted ? (index ?? []) : []))),
  ];
  const end = Math.max(committed, indexesOf('commit').at(-1) ?? 0);
  const last = entries.find(({ index }) => index === end)?.command;
  const time = last !== undefined && 'time' in last ? ` of ${new Date(last.time).toISOString()}` : '';
  const lost = indexesOf('lost');
  return [
    `node ${node} is a follower, so commits that the members have acknowledged may be lost`,
    `its data ends at log entry ${end}${time}`,
    ...(lost.length === 0
      ? []
      : [`it lacks ${plural(lost.length, 'commit')} that its log has, from entry ${lost[0]} to entry ${lost.at(-1)}`]),
  ];
}

/** Returns the last line of the report. */
export function describeLaterCommits(entries: readonly LogEntry[], lastIndex: LogIndex): string {
  const times = entries.flatMap(({ command }) => (command !== undefined && 'time' in command ? [command.time] : []));
  const time = times.length === 0 ? '' : ` of ${new Date(times.at(-1)!).toISOString()}`;
  return `its log ends at entry ${lastIndex}${time}: the members may have made later commits, which are lost too`;
}
