import { existsSync, mkdirSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { Command, Option } from 'commander';
import { hasAdoptedData } from '../cluster/early-writes.ts';
import { IdentityFile } from '../cluster/identity/identity.ts';
import { isInstallPending, LOGICAL_COPY_FILE } from '../features/reclone/logical-target.ts';
import { REQUEST_FILE } from '../features/reclone/recloner.ts';
import { allNodes, isFollower, isWitness, type Config } from '../config/schema.ts';
import { inDatabase } from '../proxy/operations/own-connection.ts';
import { isUntouched } from '../replication/postgres-identity.ts';
import { lockHolder } from '../runtime/directory-lock.ts';
import { confirmDroppedSlots, dropSlotsOption } from './drop-slots.ts';
import { nodeEntry } from './init/config-text.ts';
import { addMachineOptions, postgresOf } from './init/options.ts';
import { PLANNED_NODES, prepareServer, writeConfig } from './init/write.ts';
import { fetchJoinInfo, entryInFile, joiningConfig, type JoinInfo, type JoinOptions } from './join/config.ts';
import { introduce, introduceToFollowers, NodeListChanged, Unavailable } from './join/members.ts';
import { nextSteps, stepOnFollower, stepOnVoters } from './join/steps.ts';
import { startProxy, watchCopy } from './join/watch.ts';
import type { Print } from './progress.ts';
import { commandText } from '../runtime/command-text.ts';
import { loadConfig } from '../config/load.ts';
import { checkMajorVersion, fitToServer } from './init/fit.ts';
import { alignServer } from './join/server.ts';
import { differingSettings, withCopiedSettings } from './join/settings.ts';
import { retireNode } from './join/superseded.ts';
import { forceOption, refuseToAbandonQuorum } from './quorum.ts';
import { requireRoot } from './service.ts';
import type { Limits } from '../features/standby/limits.ts';
import { startWitness, witnessText } from './join/witness.ts';
import { planPromotion, promote, refuseForeignStandby } from './standby/promotion.ts';
import { isPromoting } from './standby/promotion-file.ts';
import { readReceiver } from './standby/receiver.ts';
import { parseLimit, prepareStandby } from './standby/settings.ts';

/** `pgmm join` adds a machine with an empty server or a standby as a new node. Running it again shows the progress. */
export function joinCommand(print: Print = console.log): Command {
  const command = new Command('join')
    .description('add a machine with an empty PostgreSQL server, or a standby of a node, to a running cluster')
    .option('--node <number>', 'id of the new node (default: the highest id plus one)')
    .option('--witness', 'add a witness, which votes but needs no PostgreSQL')
    .addOption(new Option('--follower', 'add a follower, which serves reads and has no vote').conflicts('witness'))
    .option('--prepare <limit...>', 'only raise the limits of a standby, as "pgmm init" prints them', parseLimit);
  return withOptions(command).action((options: JoinOptions) =>
    options.prepare === undefined ? joinCluster(options, false, print) : onlyPrepare(options.prepare, options, print),
  );
}

async function onlyPrepare(limits: Limits, options: JoinOptions, print: Print): Promise<void> {
  if (options.start) requireRoot();
  const server = { postgres: postgresOf(options) };
  if (!(await readReceiver(server)).isStandby) throw new Error('--prepare: this server is not a standby');
  const isReady = await prepareStandby(server, limits, {}, options, print);
  print(isReady ? 'this standby is prepared' : 'restart PostgreSQL once these settings are applied');
}

/** `pgmm replace` works like `pgmm join`, but the machine takes the ID of an existing node. */
export function replaceCommand(print: Print = console.log): Command {
  const command = new Command('replace')
    .description('rebuild a node on an empty PostgreSQL server, which can be newer or on another machine')
    .option('--node <number>', 'id of the node, if the configuration file does not exist yet')
    .addOption(forceOption());
  return withOptions(command).action((options: JoinOptions) => joinCluster(options, true, print));
}

function withOptions(command: Command): Command {
  command
    .option('--member <url>', 'admin address of a running node, such as http://10.0.0.1:6434')
    .option('--token <token>', 'join token, as "pgmm init" and "pgmm token --join" print it')
    .option('--secret-file <file>', 'file with the value of cluster.secret, instead of --token')
    .addOption(dropSlotsOption());
  return addMachineOptions(command);
}

/**
 * Implements `join` and `replace`. If the command is repeated, it resumes from the files that it has already written.
 */
async function joinCluster(options: JoinOptions, replaces: boolean, print: Print): Promise<void> {
  const { config: file, node, dryRun = false, start = false } = options;
  const alterSystem = start || options.alterSystem === true;
  if (start) requireRoot();
  const hasCredentials = options.member !== undefined && (options.token ?? options.secretFile) !== undefined;
  const former = existsSync(file) ? loadConfig(file) : undefined;
  // Fetch the cluster's settings from the node that --member names. If that node is unavailable, an existing
  // configuration file is enough to continue. If the node refuses the request, the command always fails.
  const welcome =
    former === undefined || hasCredentials
      ? await fetchJoinInfo(options).catch((error: unknown) => {
          if (former === undefined || !(error instanceof Unavailable)) throw error;
          print(`continuing with ${file}: ${error.message}`);
          return undefined;
        })
      : undefined;
  if (former !== undefined && welcome !== undefined && former.cluster.name !== welcome.invitation.cluster) {
    const { cluster, supersedes = [] } = welcome.invitation;
    if (replaces || !supersedes.includes(former.cluster.name))
      throw new Error(`${file} belongs to cluster "${former.cluster.name}", not to "${cluster}"`);
    if (dryRun) {
      print(`node ${former.node} would leave its former cluster, and join "${cluster}" with a copy`);
      return;
    }
    await retireNode(former, options, print);
  }
  if (former !== undefined && !dryRun) await awaitInstallation(former, print);
  const isFirstCall = !existsSync(file);
  const asWitness = options.witness ?? (former !== undefined && isWitness(former));
  const asFollower = options.follower ?? (!asWitness && former !== undefined && isFollower(former));
  const server = isFirstCall ? { postgres: postgresOf(options) } : former!;
  const receiver = asWitness || replaces ? undefined : await readReceiver(server);
  const isStandby = receiver?.isStandby === true;
  if (isStandby && welcome !== undefined) refuseForeignStandby(receiver, welcome);
  if (!asWitness) await checkMajorVersion(options);
  const config = await writeConfig({ file, dryRun, print }, async () => {
    const role = asWitness ? ({ witness: true } as const) : asFollower && ({ follower: true } as const);
    const written = joiningConfig({ ...options, ...role }, welcome!, replaces);
    if (asWitness) return witnessText(written);
    const permission = { alters: alterSystem && !dryRun, editsRules: start && !dryRun, print };
    await alignServer(postgresOf(options), welcome!, permission);
    return withCopiedSettings(await fitToServer(written, options), welcome!.proxySettings ?? {}, print);
  });
  if (asWitness !== isWitness(config)) throw new Error(`${file} belongs to a node with data, not to a witness`);
  if (asFollower && !isFollower(config))
    throw new Error(`${file} belongs to a member: "${commandText('nodes demote', file)}" makes it a follower`);
  if (welcome !== undefined && !asWitness) warnOfDifferences(config, welcome, file, print);
  if (node !== undefined && Number(node) !== config.node)
    throw new Error(`${file} belongs to node ${config.node}, not to node ${node}`);
  if (config.nodes.every(({ id }) => id === config.node))
    throw new Error(`${file} names no other node whose data could be copied`);
  const register = (): Promise<string[]> =>
    registerWithOthers(config, file, replaces, print).catch((error: unknown) => {
      throw error instanceof NodeListChanged ? abandonJoin(error, config, file, isFirstCall) : error;
    });
  if (asWitness) return dryRun ? undefined : startWitness(config, await register(), start, print);
  if (isStandby && !(await planPromotion(config, welcome, options, print))) return;
  const planned = Math.max(config.nodes.length, PLANNED_NODES);
  const needsRestart = await prepareServer(config, planned, {
    alter: alterSystem,
    start,
    dryRun,
    awaitsCopy: !isStandby,
    awaitsPromotion: isStandby,
    print,
  });
  const { dataDir, postgres } = config;
  if (!dryRun && (isStandby || isPromoting(dataDir))) {
    const step = (await register()).at(0);
    if (step !== undefined) print(`unless it is already done, ${step}`);
    await promote(config, print);
  }
  // An adoption clears the server in identity.json until the proxy's next start, but leaves the node's addresses valid.
  const isKnown = (isStandby || !isFirstCall) && hasAdoptedData(dataDir);
  const isNewNode = !isKnown && (new IdentityFile(dataDir).current?.postgres ?? null) === null;
  const needsCopy = replaces ? await inDatabase(config, postgres.database, isUntouched) : isNewNode;
  if (replaces && !needsCopy)
    print(`this PostgreSQL contains data of a cluster, which only "${commandText('reclone', file)}" replaces`);
  if (replaces && needsCopy && !isFollower(config)) await refuseToAbandonQuorum(config, options);
  if (needsCopy && !isCopying(config)) await confirmDroppedSlots(config, options, print);
  if (replaces && needsCopy && isFirstCall) print("replication slots on the node's former server are not carried over");
  if (dryRun) {
    const others = allNodes(config).flatMap(({ id }) => (id === config.node ? [] : [id]));
    if (isNewNode)
      print(`node ${config.node} would have to be added to the configuration of node ${others.join(', ')}`);
    print(`node ${config.node} would ${needsCopy ? "take a copy of another node's data" : 'keep its data'}`);
    return;
  }
  if (needsCopy) requestCopy(config);
  const manualSteps = isNewNode ? await register() : [];
  const restart = alterSystem ? 'restart PostgreSQL' : 'apply the settings above, and restart PostgreSQL';
  if (lockHolder(dataDir) !== undefined) {
    if (needsRestart) print(`still to be done: ${restart}`);
    for (const step of manualSteps) print(`unless it is already done, ${step}`);
    return watchCopy(config, print);
  }
  if (start && manualSteps.length === 0) return startProxy(config, print);
  const steps = [
    ...(needsRestart ? [restart] : []),
    ...manualSteps,
    `here: start the proxy (systemctl enable --now pgmm, or ${commandText('run', file)})` +
      (needsCopy ? ', which copies the data' : ''),
    `show the progress: ${commandText(replaces ? 'replace' : 'join', file)}`,
  ];
  print(nextSteps(steps));
}

/** A proxy that installs a logical copy terminates the sessions of its databases, and would end this command's. */
async function awaitInstallation(config: Config, print: Print): Promise<void> {
  const isInstalling = (): boolean => lockHolder(config.dataDir) !== undefined && isInstallPending(config.dataDir);
  if (isInstalling()) await watchCopy(config, print, () => (isInstalling() ? undefined : 'the installation has ended'));
}

function warnOfDifferences(config: Config, { invitation, proxySettings }: JoinInfo, file: string, print: Print): void {
  if (invitation.offersTls && config.listen.tls === undefined)
    print(`warning: the cluster offers TLS to clients, but this node does not: set listen.tls in ${file}`);
  if (invitation.usesProxyProtocol && config.listen.proxyProtocolFrom === undefined)
    print(`warning: the cluster uses the PROXY protocol: set listen.proxy_protocol_from in ${file}`);
  if (proxySettings === undefined)
    print(`warning: a witness sends no settings such as access: compare ${file} with a member's file`);
  const differing = differingSettings(config, proxySettings ?? {});
  if (differing.length > 0) print(`warning: ${file} differs from the member's settings in ${differing.join(', ')}`);
}

/**
 * Abandons a join because the cluster's node list has changed, and returns the error to report. If this invocation
 * created the configuration file, that file and the request for a data copy are removed. A file that existed before is
 * kept, because the operator may have edited it.
 */
function abandonJoin(cause: NodeListChanged, { dataDir }: Config, file: string, isFirstCall: boolean): Error {
  if (isFirstCall) for (const path of [join(dataDir, REQUEST_FILE), file]) rmSync(path, { force: true });
  const fix = isFirstCall
    ? `${file} is removed; run this command again when all nodes are members`
    : `with the proxy stopped, remove ${file}, empty ${dataDir}, and join again`;
  return new Error(`${cause.message}: ${fix}`, { cause });
}

/**
 * Asks the proxy, through a file in `data_dir`, to copy a donor's data once the cluster has accepted this node. Does
 * nothing if a copy is already requested or in progress.
 */
function requestCopy(config: Config): void {
  mkdirSync(config.dataDir, { recursive: true, mode: 0o700 });
  if (!isCopying(config)) writeFileSync(join(config.dataDir, REQUEST_FILE), '');
}

const isCopying = ({ dataDir }: Config): boolean =>
  [REQUEST_FILE, LOGICAL_COPY_FILE].some((name) => existsSync(join(dataDir, name)));

/**
 * Asks the other nodes to add this node to their configuration. Returns instructions for the operator if some nodes
 * must be configured manually. With `pgmm replace` that is always so, because only the operator may change the
 * addresses of an existing node. The instructions for followers are only printed, because the join does not need them.
 */
async function registerWithOthers(config: Config, file: string, replaces: boolean, print: Print): Promise<string[]> {
  const { node, nodes, followers, admin } = config;
  const entry = entryInFile(allNodes(config).find(({ id }) => id === node)!);
  const isManual = replaces || admin.join === 'manual';
  const othersIn = (list: Config['nodes']): number[] => list.map(({ id }) => id).filter((id) => id !== node);
  const voters = isManual ? othersIn(nodes) : await introduce(config, entry, print);
  const uninformed = isManual ? othersIn(followers) : await introduceToFollowers(config, entry, print);
  const command = `${commandText(replaces ? 'nodes add --replace' : 'nodes add', file)} '${nodeEntry(entry)}'`;
  for (const id of uninformed) print(stepOnFollower(id, command));
  return voters.length === 0 ? [] : [stepOnVoters(voters, command)];
}
