import type pg from 'pg';
import { LosslessClient } from '../../postgres/encoding/lossless-client.ts';
import { PUBLICATION } from '../../catalog/install.ts';
import { COMMIT_WINDOW } from '../../commit/core/commit-progress.ts';
import { HistoryReader } from '../../replication/history/history-reader.ts';
import { APPLICATION_NAME } from '../../replication/commit/origins.ts';
import { logIndex, parseLsn } from '../../runtime/ids.ts';
import type { Difference } from './report.ts';
import type { Target } from './targets.ts';

/** One commit, as recorded in a node's WAL. */
interface Commit {
  readonly index: number;
  readonly gid: string;
  /** The gids of the group's transactions, if this is the commit of a group. */
  readonly members?: readonly string[] | undefined;
}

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

/** The timeout for reading one node's history, in milliseconds. */
const TIMEOUT = 60_000;

/**
 * Checks from the WAL that all nodes have committed the same transactions in the same order. A copy of each node's
 * history slot is read from its start, and the range that all nodes still retain is compared.
 */
export async function compareOrder(targets: readonly Target[], database: string): Promise<OrderReport> {
  const histories = await Promise.all(targets.map((target) => readHistory(target, database)));
  const notes: string[] = [];
  const lists: History[] = [];
  histories.forEach((history, i) => {
    const { name } = targets[i];
    if (history === undefined) notes.push(`${name} keeps no history, so its commit order is not compared`);
    else lists.push({ name, ...history });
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
 * but `checkState` reports that.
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

/** Reads all commits that a node's history slot retains. Returns undefined if the node has no usable slot. */
async function readHistory(target: Target, database: string): Promise<Commits | undefined> {
  const config = target.connection(database);
  const client = new LosslessClient(config);
  await client.connect();
  try {
    const { rows } = await client.query<{ slot: string; position: string }>(
      `SELECT s.slot_name AS slot, pg_current_wal_lsn()::text AS position
       FROM pg_replication_slots s JOIN pg_database d ON s.slot_name = 'pgmm_history_' || d.oid
       WHERE d.datname = current_database() AND s.wal_status IS DISTINCT FROM 'lost'`,
    );
    if (rows.length === 0) return undefined;
    return await readUpTo(client, rows[0].slot, parseLsn(rows[0].position), database);
  } finally {
    await client.end();
  }
}

function readUpTo(client: pg.Client, slot: string, end: bigint, database: string): Promise<Commits> {
  return new Promise((resolve, reject) => {
    const commits: Commit[] = [];
    let isSorted = false;
    const finish = (act: () => void) => {
      clearTimeout(timer);
      reader.stop();
      act();
    };
    const reader = new HistoryReader({
      connection: {
        host: client.host,
        port: client.port,
        user: client.user ?? 'postgres',
        password: typeof client.password === 'string' ? client.password : undefined,
        database,
        applicationName: `${APPLICATION_NAME} verify`,
      },
      slot,
      copy: `pgmm_verify_${process.pid}_${process.hrtime.bigint().toString(36)}`,
      publication: PUBLICATION,
      after: logIndex(0),
      headersOnly: true,
      handlers: {
        piece: () => true,
        committed: (index, gid, _time, after, members) => {
          commits.push({ index, gid, members });
          isSorted ||= after !== index;
        },
        caughtUp: (position) => {
          if (position < end) return;
          if (isSorted) commits.sort((a, b) => a.index - b.index);
          finish(() => resolve({ commits, isSorted }));
        },
        closed: (error) => finish(() => reject(error)),
      },
    });
    const timer = setTimeout(() => finish(() => reject(new Error(`timed out reading slot ${slot}`))), TIMEOUT);
    reader
      .start()
      .catch((error: unknown) => finish(() => reject(error instanceof Error ? error : new Error(String(error)))));
  });
}
