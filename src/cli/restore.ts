import { resolve } from 'node:path';
import { Command, InvalidArgumentError, Option } from 'commander';
import { ArchivedWal } from '../features/backup/archived-wal.ts';
import { readDescription } from '../features/backup/description.ts';
import { indexOfPoint, planRecovery } from '../features/backup/recovery-plan.ts';
import { readLimits } from '../features/backup/server-limits.ts';
import { indexAtTime } from '../features/backup/time-target.ts';
import { walEvents, type WalEvent } from '../features/backup/wal-events.ts';
import { knownSecrets } from '../cluster/secrets/keyring.ts';
import { loadConfig } from '../config/load.ts';
import { isFollower, isWitness, type Config } from '../config/schema.ts';
import { lockDirectory } from '../runtime/directory-lock.ts';
import { editedConfig, rewriteConfig } from '../proxy/operations/config-file.ts';
import { refuseServerInUse } from '../proxy/other-proxy.ts';
import type { Print } from './progress.ts';
import { restoreFollower, type FollowerOptions } from './restore/follower.ts';
import { listEvents } from './restore/list.ts';
import { prepareNewCluster } from './restore/new-cluster.ts';
import { baseClusterName, putLogAside, RestoreState } from './restore/state.ts';
import {
  describeTarget,
  examineServer,
  recover,
  stageBackup,
  underUnit,
  type Restoration,
  type ServerControl,
} from './restore/recovery.ts';
import { restoreWitness, type WitnessOptions } from './restore/witness.ts';
import { configOption } from './config-option.ts';
import { commandText } from '../runtime/command-text.ts';
import { findDebianServer } from '../runtime/debian-server.ts';
import { refuseToLoseCommits } from './restore/newer-data.ts';
import { configOfCopy } from './copy/detach.ts';
import { addServerOptions, refuseServerOptions } from './init/options.ts';
import { rehearse } from './restore/rehearsal.ts';

interface Options extends Partial<ServerControl>, WitnessOptions, FollowerOptions {
  readonly from?: string;
  readonly wal?: string;
  readonly list?: true;
  readonly rehearse?: true;
  readonly force?: true;
  readonly toIndex?: number;
  readonly toPoint?: string;
  readonly toTime?: Date;
}

/** `pgmm restore` restores one node. All nodes get the same data if they use the same backup and target. */
export function restoreCommand(print: Print = console.log): Command {
  const command = new Command('restore')
    .description('restore the cluster to a log entry; stop all proxies, then run it on each node')
    .addOption(configOption('configuration file, which gets a new cluster.name'))
    .option('--from <directory>', 'base backup written by "pgmm backup --to"')
    .option('--wal <directory>', 'WAL archive of the node that was backed up')
    .option('--list', 'only list restore points and schema statements with their log entries')
    .addOption(
      new Option('--to-index <entry>', 'last log entry to keep (default: the end of the archive)').argParser(entry),
    )
    .addOption(new Option('--to-point <name>', 'restore up to this restore point').conflicts('toIndex'))
    .addOption(
      new Option('--to-time <time>', 'restore up to this time').argParser(time).conflicts(['toIndex', 'toPoint']),
    )
    .option(
      '--data-directory <directory>',
      "PostgreSQL's data directory (default: reclone.data_directory, or as on Debian)",
    )
    .option('--stop <command>', 'command that stops PostgreSQL (default: reclone.stop, or as on Debian)')
    .option('--start <command>', 'command that starts PostgreSQL (default: reclone.start, or as on Debian)')
    .addOption(
      new Option(
        '--witness-of <cluster>',
        'name of the restored cluster, on a witness, which needs no backup',
      ).conflicts('list'),
    )
    .addOption(
      new Option(
        '--follower-of <cluster>',
        'name of the restored cluster, on a follower, which then takes a copy',
      ).conflicts(['list', 'from', 'witnessOf', 'rehearse']),
    )
    .option('--force', 'without a target, replace data that is newer than the end of the archive')
    .option('--dry-run', 'show what would be done, but change nothing')
    .option('--rehearse', 'restore to an ordinary server on a spare machine; needs no configuration file');
  return addServerOptions(command).action(async (options: Options) => {
    const isNode = options.rehearse !== true;
    if (isNode) refuseServerOptions(command, '--rehearse');
    const config = isNode ? loadConfig(options.config) : configOfCopy(command);
    if (isNode && isWitness(config)) return restoreWitness(config, options, print);
    if (isNode && isFollower(config) && options.list !== true) return restoreFollower(config, options, print);
    if (options.followerOf !== undefined)
      throw new Error(`node ${config.node} is not a follower: specify a backup with --from, and omit --follower-of`);
    if (options.from === undefined || options.witnessOf !== undefined)
      throw new Error(`node ${config.node} has data: specify a backup with --from, and omit --witness-of`);
    const directory = resolve(options.from);
    const archive = options.wal === undefined ? undefined : resolve(options.wal);
    const backup = readDescription(directory);
    if (backup === undefined) throw new Error(`${directory} does not contain a complete backup of "pgmm backup"`);
    if (isNode && baseClusterName(backup.cluster) !== baseClusterName(config.cluster.name))
      throw new Error(`${directory} is a backup of cluster "${backup.cluster}", not of "${config.cluster.name}"`);
    const wal = new ArchivedWal(directory, backup.systemIdentifier, archive);
    // Only the list shows statements. The restore itself replays WAL, and needs no secret.
    const secrets = options.list && isNode ? knownSecrets(config.dataDir, config.cluster.secret) : [];
    const events = (): Iterable<WalEvent> => walEvents(wal, backup.cluster, secrets);
    if (options.list) return listEvents(backup, events(), print);
    const server = await serverControl(config, options);
    const plan = planRecovery(events(), backup.entries, wantedIndex(options, backup.takenAt, events()));
    const limits = readLimits(directory, wal, plan.target);
    const restoration = { directory, archive, backup, server, plan, limits, start: wal.start };
    if (isNode) await restore(config, restoration, options, print);
    else await rehearse(config, restoration, options.dryRun === true, print);
  });
}

async function restore(config: Config, restoration: Restoration, options: Options, print: Print): Promise<void> {
  const { node, dataDir } = config;
  const { plan, server } = restoration;
  const state = new RestoreState(config, restoration);
  const outcome = `to entry ${plan.index}, as cluster "${state.cluster}"`;
  if (state.isDone) {
    print(`node ${node} is already restored ${outcome}`);
    return;
  }
  const renamed = editedConfig(options.config, (document) => document.setIn(['cluster', 'name'], state.cluster));
  await examineServer(config, restoration);
  if (options.force !== true && (options.toIndex ?? options.toPoint ?? options.toTime) === undefined)
    await refuseToLoseCommits(config, restoration);
  print(describeTarget(restoration));
  if (options.dryRun) {
    print(`would move ${server.dataDirectory} aside, and restore node ${node} ${outcome}`);
    return;
  }
  const release = lockDirectory(dataDir);
  try {
    await refuseServerInUse(config);
    await stageBackup(config, restoration, () => state.begin(), print);
    await underUnit(server.dataDirectory, print, async () => {
      await recover(config, restoration, print);
      await prepareNewCluster(config, restoration, print);
      print(`the former decision log is in ${await putLogAside(dataDir)}`);
      await rewriteConfig(options.config, renamed);
      await state.finish();
    });
  } finally {
    release();
  }
  print(`node ${node} is restored ${outcome}`);
  print('Next: restore each other member in the same way, start all proxies, and take a new backup with a new archive');
  print('All nodes must print this cluster name. If the archive has grown meanwhile, restore the earlier ones again.');
  for (const { id } of config.nodes.filter(({ witness }) => witness))
    print(`on witness ${id}: ${commandText(`restore --witness-of ${state.cluster}`)}`);
  for (const { id } of config.followers)
    print(`on follower ${id}: ${commandText(`restore --follower-of ${state.cluster}`)}`);
}

function wantedIndex(options: Options, takenAt: string, events: Iterable<WalEvent>): number | undefined {
  const { toIndex, toPoint, toTime } = options;
  if (toPoint !== undefined) return indexOfPoint(events, toPoint);
  if (toTime === undefined) return toIndex;
  if (toTime < new Date(takenAt)) throw new Error(`--to-time is before the end of this backup, ${takenAt}`);
  return indexAtTime(events, toTime);
}

async function serverControl({ reclone, postgres }: Config, options: Options): Promise<ServerControl> {
  const debian = await findDebianServer(postgres.port);
  const control = (action: string): string | undefined => debian && `pg_ctlcluster ${debian.names.join(' ')} ${action}`;
  const {
    dataDirectory = reclone.dataDirectory ?? debian?.dataDirectory,
    stop = reclone.stop ?? control('stop'),
    start = reclone.start ?? control('start'),
  } = options;
  if (dataDirectory === undefined || stop === undefined || start === undefined)
    throw new Error(`specify --data-directory, --stop and --start, or set them under reclone in ${options.config}`);
  return { dataDirectory: resolve(dataDirectory), stop, start };
}

function entry(text: string): number {
  if (/^\d{1,15}$/.test(text)) return Number(text);
  throw new InvalidArgumentError('expected the index of a log entry.');
}

/** Parses --to-time. A time zone is required, because the nodes could otherwise interpret the time differently. */
function time(text: string): Date {
  const value = new Date(text);
  if (/:\d\d(\.\d+)?(Z|[+-]\d\d(:?\d\d)?)$/.test(text) && !Number.isNaN(value.getTime())) return value;
  throw new InvalidArgumentError('expected a time with its zone, such as 2030-01-31T12:00:00Z.');
}
