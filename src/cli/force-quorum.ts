import { Command } from 'commander';
import { isMap, type YAMLMap, type YAMLSeq } from 'yaml';
import { recordFormerOutcomes } from '../cluster/clients/former-outcomes.ts';
import { loadConfig } from '../config/load.ts';
import { isFollower, isWitness, type Config } from '../config/schema.ts';
import { editedConfig, rewriteConfig } from '../proxy/operations/config-file.ts';
import { dropOwnSlots } from '../proxy/operations/leave.ts';
import { inDatabase } from '../proxy/operations/own-connection.ts';
import { endPrepared, findPrepared } from '../proxy/operations/prepared.ts';
import { commandText, FENCED } from '../runtime/command-text.ts';
import { lockDirectory, lockHolder } from '../runtime/directory-lock.ts';
import { configOption } from './config-option.ts';
import { archiveDecision, readDecision, recordDecision, type Decision } from './force-quorum/decision.ts';
import { areMajority, checkOtherSurvivors, hasCopiedLog } from './force-quorum/others.ts';
import { covers, examineSurvivor, hasLostOnlyLog, withoutRows } from './force-quorum/survivor.ts';
import { joinLine } from './join/token.ts';
import { startProxy } from './join/watch.ts';
import { named } from '../admin/diagnosis/text.ts';
import { ask, type Print } from './progress.ts';
import { runningOthers } from './quorum.ts';
import { forgetLog } from './restore/new-cluster.ts';
import { putLogAside, successorName } from './restore/state.ts';
import { controlService, requireRoot } from './service.ts';
import { tryAskOwnStatus } from './status/ask.ts';
import { awaitRecoveryEnd, resetRecoverySettings } from './copy/recovery-end.ts';
import { findServerLog } from './force-quorum/server-log.ts';

interface Options {
  readonly config: string;
  readonly commit?: readonly string[];
  readonly pointInTime?: true;
  readonly confirm?: string;
  readonly force?: true;
  readonly start?: true;
  readonly dryRun?: true;
}

/** The maximum number of transactions to print. The complete list is saved in force-quorum.json. */
const MAX_PRINTED_LINES = 200;

/** `pgmm force-quorum` starts a new cluster from this node's data, superseding the cluster that lost its majority. */
export function forceQuorumCommand(print: Print = console.log): Command {
  return new Command('force-quorum')
    .description('continue with this node alone after the majority is lost permanently, and fence the other nodes')
    .addOption(configOption('configuration file, which gets a new cluster.name and loses the other nodes'))
    .option('--commit <gid...>', 'commit these in-doubt transactions instead of rolling them back')
    .option('--point-in-time', 'the server was restored to a target: roll back all that was only prepared there')
    .option('--confirm <cluster>', 'confirm with the name of the cluster, instead of at a prompt')
    .option('--force', 'continue although another node may have newer data')
    .option('--start', 'as root: stop the service first, and start it afterwards')
    .option('--dry-run', 'show what would be done, but change nothing')
    .action((options: Options) => forceQuorum(loadConfig(options.config), options, print));
}

async function forceQuorum(config: Config, options: Options, print: Print): Promise<void> {
  const { node, dataDir } = config;
  const { config: file, dryRun = false, start = false } = options;
  if (isWitness(config)) throw new Error(`node ${node} is a witness: run this command on a node with data`);
  if (start) requireRoot();
  const unfinished = readDecision(dataDir);
  const reached = options.pointInTime && (await awaitRecoveryEnd(config, print));
  const decision = unfinished ?? (await decide(config, options));
  const { former, cluster, lines } = decision;
  const text = singleNodeConfig(file, config, decision);
  if (reached !== undefined) print(reached);
  for (const line of dryRun ? lines : shortened(lines)) print(line);
  if (hasCopiedLog(config)) print('data_dir is a copy: commits that were made after it was taken would be lost');
  print('recovery targets would be reset, and synchronous_standby_names emptied if too few standbys are connected');
  print(`node ${node} would continue alone, and fence all other nodes of cluster "${former}"`);
  const followers = config.followers.map(({ id }) => id).filter((id) => id !== node);
  if (followers.length > 0)
    print(`that includes the followers (${named(followers)}): add --follower to the join command for each of them`);
  if (dryRun && options.pointInTime)
    print(
      `check the data at port ${config.postgres.port}. If the target is wrong, restore again. Otherwise run:\n` +
        `  sudo ${commandText(`force-quorum --point-in-time --start --confirm ${former}`)}`,
    );
  if (dryRun) return;
  const isRunning = lockHolder(dataDir) !== undefined;
  if (isRunning && !start) throw new Error('the proxy is running: stop it first, or use sudo and --start');
  if (unfinished === undefined) await confirm(former, options);
  if (isRunning) await controlService({ action: 'stop' });
  const release = lockDirectory(dataDir);
  try {
    const current = unfinished ?? (await decide(config, options));
    if (!covers(lines, current.lines))
      throw new Error('the transactions have changed meanwhile, and the proxy is stopped: run this command again');
    await recordDecision(dataDir, decision);
    await resetRecoverySettings(config, print);
    await endPrepared(config, await findPrepared(config), decision.toCommit);
    // Drop the proxy's replication slots. Otherwise the decoder would read the commits that `endPrepared` has just
    // made, and report them as writes that bypassed the proxy.
    await inDatabase(config, config.postgres.database, dropOwnSlots);
    await forgetLog(config, [node]);
    const aside = await putLogAside(dataDir);
    if (decision.outcomes !== undefined) await recordFormerOutcomes(dataDir, decision.outcomes);
    await rewriteConfig(file, text);
    print(`this list is kept in ${await archiveDecision(dataDir, aside)}`);
  } finally {
    release();
  }
  const alone = loadConfig(file);
  print(`node ${node} is the only node of cluster "${cluster}"`);
  if (start) await startProxy(alone, print);
  else print('start the proxy now');
  print(`take a new backup, and run this on each further machine, one after the other:\n  ${joinLine(alone)}`);
}

function shortened(lines: readonly string[]): readonly string[] {
  if (lines.length <= MAX_PRINTED_LINES) return lines;
  return [...withoutRows(lines).slice(0, -1).slice(0, MAX_PRINTED_LINES), '… (--dry-run shows all)', lines.at(-1)!];
}

/** Plans the new cluster. Throws if the old cluster still has a quorum, or if another node may have newer data. */
async function decide(config: Config, { commit = [], pointInTime, force }: Options): Promise<Decision> {
  const serverLog = await findServerLog(config, pointInTime === true);
  const running = lockHolder(config.dataDir) === undefined ? undefined : await tryAskOwnStatus(config);
  const others = await runningOthers(config);
  const hasQuorum = (running?.leader ?? null) !== null || (await areMajority(config, others));
  if (hasQuorum && serverLog.isRestored && others.length > 0)
    throw new Error(
      `this server was restored, but node ${others.map(({ id }) => id).join(', ')} still runs: stop pgmm there`,
    );
  if (hasQuorum && !serverLog.isRestored && !(await hasLostOnlyLog(config))) {
    const ids = [...(isFollower(config) ? [] : [config.node]), ...others.map(({ id }) => id)].join(', ');
    if (ids === '') throw new Error(`node ${config.node} still has a leader: if that has just failed, try again`);
    const cannotVote = running?.leader === null && running.voicelessPeers.length > 0;
    if (cannotVote) throw new Error(`nodes ${ids} are running, but not all can vote: see docs/how-to/reclone.md`);
    throw new Error(`the quorum is not lost (running: node ${ids}): use "pgmm replace" or "pgmm nodes remove"`);
  }
  const salvage = await examineSurvivor(config, serverLog, commit, pointInTime === true);
  const objection = salvage.isFenced ? FENCED : await checkOtherSurvivors(config, others, salvage);
  if (objection !== undefined && force !== true) throw new Error(`${objection} (--force overrides this)`);
  const { name } = config.cluster;
  const { toCommit, lines, outcomes } = salvage;
  return {
    former: name,
    cluster: successorName(name),
    toCommit,
    lines,
    outcomes,
  };
}

function singleNodeConfig(file: string, { node, cluster: before }: Config, { former, cluster }: Decision): string {
  return editedConfig(file, (document) => {
    document.setIn(['cluster', 'name'], cluster);
    document.setIn(['cluster', 'supersedes'], [...new Set([...(before.supersedes ?? []), former])]);
    document.delete('referee');
    const nodes = document.get('nodes') as YAMLSeq;
    nodes.items = nodes.items.filter((item) => isMap(item) && item.get('id') === node);
    (nodes.items[0] as YAMLMap).delete('follower');
  });
}

async function confirm(cluster: string, options: Options): Promise<void> {
  const question =
    'Lost nodes that return and cannot reach this one would form a second cluster. Make sure that they stay off.\n' +
    'Type the name of the cluster to continue: ';
  if ((options.confirm ?? (await ask(question))) !== cluster)
    throw new Error(`nothing was changed: once the lost nodes are certain to stay off, add --confirm ${cluster}`);
}
