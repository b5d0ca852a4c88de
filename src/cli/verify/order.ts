import { COMMIT_WINDOW } from '../../commit/core/commit-progress.ts';
import type { Commit } from '../../features/comparison/verify/commits.ts';
import { withReader, type NodeReader } from './node-reader.ts';
import type { Difference } from './report.ts';
import type { Target } from './targets.ts';

/** The commits in one node's WAL, in WAL order unless `isSorted` is set. */
export interface History {
  readonly name: string;
  readonly commits: readonly Commit[];
  /**
   * Whether the commits were sorted by log index, because the node uses `commit.order: relaxed`. The list can then have
   * gaps near both ends, where reordered commits fall outside the WAL that was read.
   */
  readonly isSorted?: boolean;
}

export interface OrderReport {
  /** The number of commits compared. A commit is compared only if every node's WAL still contains it. */
  readonly commits: number;
  readonly differences: readonly Difference[];
  readonly notes: readonly string[];
}

/** The number of each node's newest commits that are kept in memory and compared. */
const MAX_COMMITS = 1_000_000;

/**
 * Checks from the WAL that all nodes have committed the same transactions in the same order. A copy of each node's
 * history slot is read from its start, and the range that all nodes still retain is compared.
 */
export async function compareOrder(targets: readonly Target[], database: string): Promise<OrderReport> {
  const histories = await Promise.all(targets.map((target) => withReader(target, database, readHistory)));
  const notes: string[] = [];
  const lists: History[] = [];
  histories.forEach((history, i) => {
    const { name } = targets[i];
    if (history === undefined) notes.push(`${name} keeps no history, so its commit order is not compared`);
    else lists.push({ name, ...history });
    if (history?.commits.length === MAX_COMMITS)
      notes.push(`${name}: only the order of its last ${MAX_COMMITS} commits is compared`);
    if (history?.isSorted === true) notes.push(`${name} commits in the order "relaxed": compared by log index`);
  });
  const common = commonPart(completeFirstGroups(lists));
  return { commits: common.at(0)?.commits.length ?? 0, differences: compareLists(common), notes };
}

/**
 * Corrects the first commit of each history whose WAL begins in the middle of a group. If that WAL has only the group's
 * last transaction, the commit appears under that transaction's gid, but on other nodes under the group's gid. To avoid
 * reporting that as a difference, the commit is replaced with another node's version of it.
 */
export function completeFirstGroups(histories: readonly History[]): History[] {
  return histories.map((history) => {
    const first = history.commits.at(0);
    const group = histories
      .map(({ commits }) => commits.find(({ index }) => index === first?.index))
      .find((commit) => first !== undefined && commit?.members?.at(-1) === first.gid);
    return group === undefined ? history : { ...history, commits: history.commits.with(0, group) };
  });
}

/**
 * Trims the nodes' lists of commits to the range of log indexes that all lists cover. Each node releases its WAL
 * independently, so the lists begin at different indexes, and can be empty. Trimming also hides that a node is behind,
 * but `compareCommitted` reports that.
 */
export function commonPart(histories: readonly History[]): History[] {
  const margin = ({ isSorted }: History) => (isSorted === true ? COMMIT_WINDOW : 0);
  const from = Math.max(...histories.map((one) => (one.commits.at(0)?.index ?? Infinity) + margin(one)));
  const to = Math.min(...histories.map((one) => (one.commits.at(-1)?.index ?? -Infinity) - margin(one)));
  return histories.map(({ name, commits }) => ({
    name,
    commits: commits.filter(({ index }) => index >= from && index <= to),
  }));
}

/** Returns the first difference between the histories, if there is any. */
export function compareLists(lists: readonly History[]): Difference[] {
  const longest = Math.max(0, ...lists.map(({ commits }) => commits.length));
  const describe = (commit: Commit | undefined) => (commit === undefined ? 'nothing' : `${commit.index} ${commit.gid}`);
  for (let at = 0; at < longest; at++) {
    const found = lists.map(({ name, commits }) => [name, describe(commits.at(at))] as const);
    if (new Set(found.map(([, text]) => text)).size > 1) {
      return [{ kind: 'order', object: `commit number ${at + 1} of those compared`, nodes: Object.fromEntries(found) }];
    }
  }
  return [];
}

type Commits = Pick<History, 'commits' | 'isSorted'>;

/** Reads the commits that a node's history slot retains. Returns undefined if the node has no usable slot. */
async function readHistory({ ask }: NodeReader): Promise<Commits | undefined> {
  const commits: Commit[] = [];
  for (;;) {
    const page = await ask('commits', null);
    if (page === null) return undefined;
    commits.push(...page.commits);
    commits.splice(0, commits.length - MAX_COMMITS);
    if (page.isLast) break;
  }
  const isSorted = commits.some(({ isRelaxed }) => isRelaxed === true);
  return { commits: isSorted ? commits.sort((a, b) => a.index - b.index) : commits, isSorted };
}
