import type { FormerOutcomes } from '../../cluster/clients/former-outcomes.ts';
import { SUPERSEDED } from '../../cluster/identity/peer-logs.ts';
import { gidsIn } from '../../commit/core/commit-queue.ts';
import { planSalvage, type Resolution } from '../../commit/core/salvage.ts';
import type { LogEntry } from '../../commit/core/types.ts';
import { parseGid } from '../../commit/gid.ts';
import { isFollower, type Config } from '../../config/schema.ts';
import { EMPTY } from '../../consensus/core/types.ts';
import { inDatabase } from '../../proxy/operations/own-connection.ts';
import { findPrepared, type Prepared } from '../../proxy/operations/prepared.ts';
import { logIndex, type Gid, type LogIndex } from '../../runtime/ids.ts';
import { readStoredLog, type StoredLog } from '../stored-log.ts';
import { readStoredProgress } from '../stored-progress.ts';
import { describeFollower, describeLaterCommits, untilFirstLoss } from './follower.ts';
import { readPreparedRows, type PreparedRows } from './prepared-rows.ts';
import type { ServerLog } from './server-log.ts';

/** The number of commits whose gids are kept for `multimaster.outcome()`. */
const KEPT_COMMITS = 20_000;
const ROW_INDENT = ' '.repeat(11);

/** Returns a report without the lines that describe rows. */
export const withoutRows = (lines: readonly string[]): string[] => lines.filter((line) => !line.startsWith(ROW_INDENT));

/** The state of the surviving node, and the plan for its unfinished transactions. */
export interface Salvage {
  /** The highest entry that PostgreSQL has committed. */
  readonly committed: LogIndex;
  /** The log index up to which PostgreSQL has every commit, without gaps. */
  readonly committedThrough: LogIndex;
  readonly lastIndex: LogIndex;
  readonly isFenced: boolean;
  /** Whether the node has lost its log and not caught up since, so that it cannot list the commits that it lacks. */
  readonly isUnconfirmed: boolean;
  /** The prepared transactions to commit. All others are rolled back. */
  readonly toCommit: readonly string[];
  /** The report for the operator, with the outcome of each transaction. */
  readonly lines: readonly string[];
  readonly outcomes: FormerOutcomes;
}

const NO_LOG: StoredLog = {
  snapshot: undefined,
  entries: [],
  restored: EMPTY,
  lastIndex: logIndex(0),
  lastCommit: logIndex(0),
};
const NONE_IN_DOUBT = 'no transaction is in doubt';

const WRITTEN_TABLES = `
SELECT p.gid, p.prepared, (
  SELECT pg_catalog.string_agg(DISTINCT c.oid::pg_catalog.regclass::pg_catalog.text, ', ')
  FROM pg_catalog.pg_locks x JOIN pg_catalog.pg_locks l USING (virtualtransaction)
  JOIN pg_catalog.pg_class c ON c.oid = l.relation AND c.relkind = 'r'
  WHERE x.transactionid = p.transaction AND x.pid IS NULL AND l.mode <> 'AccessShareLock' AND c.oid >= 16384
    AND c.relnamespace::pg_catalog.regnamespace::pg_catalog.text <> 'multimaster') AS tables
FROM pg_catalog.pg_prepared_xacts p WHERE p.database = pg_catalog.current_database()`;

/**
 * Plans whether to commit or roll back each unfinished transaction. Only reads this node's decision log and PostgreSQL.
 * - `wanted` lists the in-doubt transactions that the operator chose to commit.
 * - `isAtTarget` means that PostgreSQL was restored to a point in time. Commits after that point must not be applied.
 */
export async function examineSurvivor(
  config: Config,
  { log, isRestored }: ServerLog,
  wanted: readonly string[],
  isAtTarget: boolean,
): Promise<Salvage> {
  const identity = log?.identity;
  const { snapshot: state, entries, lastIndex } = log === undefined ? NO_LOG : await readStoredLog(log.directory);
  const progress = await readStoredProgress(config);
  const prepared = await findPrepared(config);
  const isFenced = identity?.decided === SUPERSEDED;
  const planned = planSalvage({
    entries,
    clientPrepared: state?.parked?.transactions ?? [],
    decided: isFenced || identity === undefined ? progress.highest : identity.decided,
    hasCommitted: (index) => progress.has(index),
    prepared: prepared.map(({ gid }) => gid as Gid),
  });
  const skipped = state !== undefined && state.lastCommit > progress.highest;
  const possible = isFollower(config) ? untilFirstLoss(planned, skipped) : planned;
  const plan = withChoices(isAtTarget ? planned.map(withoutCommit) : possible, wanted);
  const details = await describePrepared(config, new Set(prepared.map(({ database }) => database)));
  // At a target, no transaction is in doubt, so its rows do not matter.
  const rows = isAtTarget ? new Map<string, PreparedRows>() : await readRows(config, prepared, isRestored);
  const lacking = entries.find(({ index, command }) => command?.type === 'commit' && !progress.has(index));
  // If the log lacks entries that PostgreSQL has committed, a prepared replay may be a duplicate of one of them.
  const certain = plan.filter(
    ({ gid, action }) => progress.highest <= lastIndex || action === 'commit' || parseGid(gid)?.node === config.node,
  );
  return {
    committed: progress.highest,
    committedThrough: skipped ? progress.highest : logIndex((lacking?.index ?? lastIndex + 1) - 1),
    lastIndex,
    isFenced,
    isUnconfirmed: identity?.data !== undefined,
    toCommit: plan.filter(({ action }) => action === 'commit').map(({ gid }) => gid),
    outcomes: outcomesAfter(
      certain,
      entries.filter(({ index }) => progress.has(index)),
      rows,
    ),
    lines: isAtTarget
      ? describeTarget(plan, details, progress.highest)
      : [
          ...(isFollower(config) ? describeFollower(config.node, entries, plan, progress.highest) : []),
          ...(skipped
            ? [`LOST       all commits from entry ${progress.highest + 1} to entry ${state.lastCommit}`]
            : []),
          ...(log?.directory === config.dataDir ? [] : ['LOST       all commits after the end of this recovery']),
          ...plan.flatMap((one) => [
            describe(one, details.get(one.gid)),
            ...(rows.get(one.gid)?.lines ?? []).map((line) => ROW_INDENT + line),
          ]),
          ...(plan.length === 0 && !skipped ? [NONE_IN_DOUBT] : []),
          isFollower(config) ? describeLaterCommits(entries, lastIndex) : describeUnknownCommits(config, entries),
        ],
  };
}

/**
 * Whether the operator's confirmation of one report also covers a later one. A proxy aborts its clients' commits after
 * a timeout, so it may have done some of the planned rollbacks by itself.
 */
export function covers(confirmed: readonly string[], current: readonly string[]): boolean {
  const [before, after] = [confirmed, current].map((all) => withoutRows(all).filter((line) => line !== NONE_IN_DOUBT));
  const remaining = new Set(after);
  const expected = before.filter((line) => remaining.has(line) || !line.startsWith('ROLL BACK'));
  // A rollback changes the order in which PostgreSQL lists the other prepared transactions.
  return expected.sort().join() === after.sort().join();
}

/** Whether the cluster has no voter but this node, and its decision log lacks entries that PostgreSQL has committed. */
export async function hasLostOnlyLog(config: Config): Promise<boolean> {
  if (config.nodes.length > 1 || isFollower(config)) return false;
  const { highest } = await readStoredProgress(config);
  return highest > (await readStoredLog(config.dataDir)).lastIndex;
}

/** Decodes the prepared transactions, of every database that has any. */
async function readRows(
  config: Config,
  prepared: readonly Prepared[],
  isRestored: boolean,
): Promise<Map<string, PreparedRows>> {
  const lines = ['a backup has no slot to decode its rows: to see them, commit it in a rehearsal of the restore'];
  if (isRestored) return new Map(prepared.map(({ gid }) => [gid, { members: [], lines }]));
  const rows = new Map<string, PreparedRows>();
  for (const database of new Set(prepared.map((one) => one.database))) {
    const gids = prepared.filter((one) => one.database === database).map(({ gid }) => gid);
    for (const [gid, found] of await readPreparedRows(config, database, gids)) rows.set(gid, found);
  }
  return rows;
}

/**
 * Lists the outcomes that are certain once the plan is carried out. `done` has the entries that PostgreSQL has
 * committed. A rollback may concern only a duplicate or a dissolved group, so a commit of the same gid overrides it.
 */
function outcomesAfter(
  plan: readonly Resolution[],
  done: readonly LogEntry[],
  rows: ReadonlyMap<string, PreparedRows>,
): FormerOutcomes {
  const gidsWith = (action: Resolution['action']): string[] =>
    plan.filter((one) => one.action === action).flatMap(({ gid }) => [gid, ...(rows.get(gid)?.members ?? [])]);
  const logged = done.flatMap(({ command }) => (command?.type === 'commit' ? gidsIn(command) : []));
  const committed = new Set([...logged, ...gidsWith('commit')]);
  const aborted = [...gidsWith('roll back'), ...gidsWith('lost')].filter((gid) => !committed.has(gid));
  return { committed: [...committed].slice(-KEPT_COMMITS), aborted };
}

const withoutCommit = (one: Resolution): Resolution =>
  one.action === 'commit' ? { ...one, action: 'roll back' } : one;

function withChoices(plan: readonly Resolution[], wanted: readonly string[]): Resolution[] {
  const open = plan.filter(({ action, isInDoubt }) => action === 'roll back' && isInDoubt);
  const unknown = wanted.find((name) => !open.some(({ gid }) => gid === name));
  if (unknown !== undefined) throw new Error(`--commit: ${unknown} is not among the transactions in doubt`);
  return plan.map((one) => (wanted.includes(one.gid) ? { ...one, action: 'commit' } : one));
}

async function describePrepared(config: Config, databases: ReadonlySet<string>): Promise<Map<string, string>> {
  const details = new Map<string, string>();
  for (const database of databases) {
    const { rows } = await inDatabase(config, database, (client) =>
      client.ask<{ gid: string; prepared: Date; tables: string | null }>(WRITTEN_TABLES),
    );
    for (const { gid, prepared, tables } of rows)
      details.set(gid, `prepared at ${prepared.toISOString()} in database ${database}, on ${tables ?? 'no table'}`);
  }
  return details;
}

/** The operator has chosen to lose the commits after a recovery target, so they are not listed one by one. */
const describeTarget = (plan: readonly Resolution[], details: Map<string, string>, highest: LogIndex): string[] => [
  ...plan
    .filter(({ action }) => action !== 'lost')
    .map(
      ({ gid, action }) => `${action.toUpperCase().padEnd(9)}  ${gid}: uncommitted at the target; ${details.get(gid)}`,
    ),
  `the data ends at log entry ${highest}, and all later commits are discarded`,
];

function describe({ gid, action, isInDoubt, index, name }: Resolution, details = 'its changes are not here'): string {
  const decision =
    index !== undefined
      ? `log entry ${index} commits it${isInDoubt ? ', but may not have been decided' : ''}`
      : isInDoubt
        ? 'IN DOUBT, the lost nodes may have committed it'
        : 'the log has ended it';
  const origin = `from node ${parseGid(gid)?.node ?? '?'}${name === undefined ? '' : ` as ${JSON.stringify(name)}`}`;
  return `${action.toUpperCase().padEnd(9)}  ${gid}: ${decision}; ${origin}; ${details}`;
}

/**
 * Returns a warning that the lost nodes may have commits that this node's log does not mention. During a network
 * partition, they may have excluded this node and kept committing without its knowledge.
 */
function describeUnknownCommits({ node }: Config, entries: readonly LogEntry[]): string {
  const commands = entries.flatMap(({ command }) => (command !== undefined && 'time' in command ? [command] : []));
  const own = commands.findLast((one) => (one.type === 'admit' || one.type === 'exclude') && one.node === node);
  const last = own?.type === 'exclude' ? own : commands.at(-1);
  const since = last === undefined ? '' : ` after ${new Date(last.time).toISOString()}`;
  return own?.type === 'exclude'
    ? `node ${node} is not a member: whatever the other nodes have committed${since} may be lost too`
    : `if the other nodes have continued without node ${node}${since}, those commits are lost too`;
}
