import { IdentityFile } from '../../cluster/identity/identity.ts';
import type { CommitProgress } from '../../commit/core/commit-progress.ts';
import { LogState } from '../../commit/core/log-state.ts';
import { firstDatabase } from '../../config/databases.ts';
import { isFollower, type Config, type NodeConfig } from '../../config/schema.ts';
import { inDatabase } from '../../proxy/operations/own-connection.ts';
import { findPrepared } from '../../proxy/operations/prepared.ts';
import { dataNodes, minimumMembers } from '../../proxy/parts.ts';
import { findDatabases } from '../../replication/databases/known-databases.ts';
import { readPostgresIdentity } from '../../replication/postgres-identity.ts';
import { commandText } from '../../runtime/command-text.ts';
import type { LogIndex } from '../../runtime/ids.ts';
import type { Print } from '../progress.ts';
import { majorityOf, runningOthers, type ForceOptions } from '../quorum.ts';
import { readStoredLog, type StoredLog } from '../stored-log.ts';
import { readStoredProgress } from '../stored-progress.ts';

/**
 * Throws if this node's PostgreSQL may lack acknowledged commits. The error becomes a warning with `--force`, or if the
 * node was removed from a cluster that is still running.
 */
export async function refuseMissingCommits(
  config: Config,
  { force, removed }: ForceOptions & { readonly removed?: boolean },
  print: Print,
): Promise<void> {
  const isClusterRunning = (await runningOthers(config)).some(({ witness }) => !witness);
  const problem = await findProblem(config, isClusterRunning, print).catch(
    (error: unknown) => `could not check whether node ${config.node} is behind: ${(error as Error).message}`,
  );
  if (problem === undefined) return;
  if (force === true || (removed === true && isClusterRunning)) {
    print(`warning: ${problem}`);
    return;
  }
  if (isFollower(config))
    throw new Error(
      `${problem}\nIf the members continue without this follower, use --removed while they run. If they are lost, ` +
        `run "${commandText('force-quorum')}" first. To accept the loss of commits, use --force.`,
    );
  throw new Error(
    `${problem}\nStart all proxies, wait until "${commandText('status')}" shows this node as a member without lag, ` +
      `and stop its proxy last. If the other nodes are lost, run "${commandText('force-quorum')}" first. If they ` +
      'continue without this node, use --removed while they run. To accept the loss of commits, use --force.',
  );
}

async function findProblem(config: Config, isClusterRunning: boolean, print: Print): Promise<string | undefined> {
  const { node, dataDir } = config;
  const { mark, databases } = await inDatabase(config, firstDatabase(config), async (client) => ({
    mark: (await readPostgresIdentity(client)).mark,
    databases: await findDatabases(client),
  }));
  // `mark` is the row that ties the server to a decision log. If it is missing, an earlier `leave`, `restore` or
  // `force-quorum` has deleted it, and there is no log to compare with.
  if (mark === undefined) return undefined;
  const identity = new IdentityFile(dataDir).current;
  if (identity?.log !== mark.log) return `node ${node} may be behind: ${dataDir} does not contain its decision log`;
  const log = await readStoredLog(dataDir);
  const progress = await readStoredProgress(config);
  const lacking = firstMissingEntry(log, progress);
  if (lacking !== undefined)
    return `node ${node} is behind: PostgreSQL lacks commits from log entry ${lacking} to entry ${log.lastCommit}`;
  if (identity.decided > log.lastIndex) return `node ${node} is behind: its decision log is outdated or superseded`;
  const { length: prepared } = await findPrepared(config, config.cluster.name);
  if (prepared > 0)
    return `node ${node} may be behind: others may have committed its ${prepared} prepared transactions`;
  for (const { name } of databases.present.filter((one) => databases.leftOut.includes(one.name)))
    print(`warning: database "${name}" lacks what was committed while it was not listed under "databases"`);

  const others = dataNodes(config).filter(({ id }) => id !== node);
  const positions = await Promise.all(others.map((other) => committedOn(config, other)));
  const failures: string[] = [];
  for (const [at, position] of positions.entries()) {
    if (typeof position === 'string') failures.push(`node ${others[at].id} (${position})`);
    else if (position > Math.max(identity.decided, progress.highest))
      return (
        `node ${node} is behind: it has committed entry ${progress.highest}, ` +
        `and node ${others[at].id} entry ${position}`
      );
  }
  // Nodes that could not be checked matter only if the other voters form a majority without this node. Otherwise, as in
  // a cluster of two voters, every decided entry is in this node's log.
  const otherVotes = config.nodes.filter(({ id }) => id !== node).length + Number(config.referee !== undefined);
  if (failures.length === 0 || otherVotes < majorityOf(config)) return undefined;
  const unchecked = `could not compare with PostgreSQL on ${failures.join(', ')}`;
  if (isClusterRunning || !wasRequiredMember(config, log, identity.decided))
    return `node ${node} may be behind: the other nodes were able to continue without it; ${unchecked}`;
  print(`warning: node ${node} lacks newer commits if other proxies were started after it lost contact; ${unchecked}`);
  return undefined;
}

function firstMissingEntry({ snapshot, entries }: StoredLog, progress: CommitProgress): number | undefined {
  if (snapshot !== undefined && snapshot.lastCommit > progress.highest) return progress.contiguous + 1;
  return entries.find(({ index, command }) => command?.type === 'commit' && !progress.has(index))?.index;
}

const DRIVER_LACKS_PASSWORD = /SASL: .*client password must be a .*/;
const NEEDS_PASSWORD = 'it requires a password, and this node logs in without one';

/** Returns the highest entry that another node's PostgreSQL has committed, or the reason why that is unknown. */
async function committedOn(config: Config, { id, postgres }: NodeConfig): Promise<LogIndex | string> {
  if (postgres === undefined) return 'no postgres address under "nodes"';
  const remote = { ...config, postgres: { ...config.postgres, ...postgres } };
  return await inDatabase(remote, firstDatabase(config), readPostgresIdentity).then(
    ({ mark, committed }) => (mark?.cluster === config.cluster.name && mark.node === id ? committed : 'not a node now'),
    (error: unknown) => (error as Error).message.replace(DRIVER_LACKS_PASSWORD, NEEDS_PASSWORD),
  );
}

/**
 * Whether this node's log ends in a state in which the cluster cannot commit without this node. That is so if the node
 * is a member, and the cluster is down to its minimum number of members, as when the proxies are stopped one by one. No
 * member can then be excluded until another node returns.
 *
 * The entries after the index `decided` may never take effect: a leader that is cut off from the majority still appends
 * exclusions to its own log. The condition must therefore hold at `decided` and at every later entry.
 */
function wasRequiredMember(config: Config, { snapshot, entries }: StoredLog, decided: LogIndex): boolean {
  const state = snapshot === undefined ? new LogState() : LogState.restore(snapshot);
  const nodes = dataNodes(config).map(({ id }) => id);
  const isRequired = (): boolean =>
    state.members.has(config.node) && state.members.size <= minimumMembers(nodes, state);
  for (const { index, command } of entries) {
    if (index > decided && !isRequired()) return false;
    state.apply(index, command);
  }
  return isRequired();
}
