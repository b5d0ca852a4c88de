import { existsSync, mkdirSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { Command } from 'commander';
import { IdentityFile } from '../cluster/identity/identity.ts';
import { LOGICAL_COPY_NOTE } from '../reclone/logical-target.ts';
import { REQUEST_FILE } from '../reclone/recloner.ts';
import type { Config } from '../config/schema.ts';
import { inDatabase } from '../proxy/operations/own-connection.ts';
import { isUntouched } from '../replication/postgres-identity.ts';
import { lockHolder } from '../runtime/directory-lock.ts';
import { nodeEntry } from './init/config-text.ts';
import { addMachineOptions } from './init/options.ts';
import { prepareServer, writeConfig } from './init/write.ts';
import { entryInFile, joiningConfig, type JoinOptions } from './join/config.ts';
import { introduce, Overtaken } from './join/members.ts';
import { watchCopy } from './join/watch.ts';
import type { Print } from './progress.ts';

/** `pgmm join`: a machine with an empty PostgreSQL becomes a further node. Called again, it shows how far that is. */
export function joinCommand(print: Print = console.log): Command {
  const command = new Command('join')
    .description('add a machine with an empty PostgreSQL server to a running cluster')
    .option('--node <number>', 'id of the new node (default: the highest id plus one)');
  return withOptions(command).action((options: JoinOptions) => enter(options, false, print));
}

/** `pgmm replace`: the same in the place of a node that the cluster has. */
export function replaceCommand(print: Print = console.log): Command {
  const command = new Command('replace')
    .description('rebuild a node on an empty PostgreSQL server, which can be newer or on another machine')
    .option('--node <number>', 'id of the node, if the configuration file does not exist yet');
  return withOptions(command).action((options: JoinOptions) => enter(options, true, print));
}

function withOptions(command: Command): Command {
  command
    .option('--member <url>', 'admin address of a running node, such as http://10.0.0.1:6434')
    .option('--secret-file <file>', 'file with the value of cluster.secret');
  return addMachineOptions(command);
}

async function enter(options: JoinOptions, replaces: boolean, print: Print): Promise<void> {
  const { config: file, node, dryRun = false, alterSystem = false } = options;
  const isFirstCall = !existsSync(file);
  const config = await writeConfig({ file, dryRun, print }, () => joiningConfig(options, replaces));
  if (node !== undefined && Number(node) !== config.node)
    throw new Error(`${file} belongs to node ${config.node}, not to node ${node}`);
  if (config.nodes.length === 1) throw new Error(`${file} names no other node whose data could be copied`);
  // A third node follows a second one, and should not cost it another restart of PostgreSQL.
  const planned = Math.max(config.nodes.length, replaces ? 0 : 3);
  const needsRestart = await prepareServer(config, planned, {
    alter: alterSystem,
    dryRun,
    awaitsCopy: true,
    print,
  });
  const { dataDir, postgres } = config;
  const isNewNode = (new IdentityFile(dataDir).current?.postgres ?? null) === null;
  const needsCopy = replaces ? await inDatabase(config, postgres.database, isUntouched) : isNewNode;
  if (replaces && !needsCopy) print('this PostgreSQL contains data of a cluster, which only "pgmm reclone" replaces');
  if (dryRun) {
    const others = config.nodes.filter(({ id }) => id !== config.node).map(({ id }) => id);
    if (isNewNode)
      print(`node ${config.node} would have to be added to the configuration of node ${others.join(', ')}`);
    print(`node ${config.node} would ${needsCopy ? "take a copy of another node's data" : 'keep its data'}`);
    return;
  }
  if (needsCopy) askForCopy(config);
  let untold: string[] = [];
  try {
    if (isNewNode) untold = await tellOthers(config, replaces, print);
  } catch (error) {
    throw error instanceof Overtaken ? giveWay(error, config, file, isFirstCall) : error;
  }
  const restart = alterSystem ? 'restart PostgreSQL' : 'apply the settings above, and restart PostgreSQL';
  if (lockHolder(dataDir) !== undefined) {
    if (needsRestart) print(`still to be done: ${restart}`);
    for (const step of untold) print(`unless it is already done, ${step}`);
    return watchCopy(config, print);
  }
  const steps = [
    ...(needsRestart ? [restart] : []),
    ...untold,
    `here: start the proxy (systemctl enable --now pgmm, or pgmm run --config ${file}), which copies the data`,
    `show the progress: pgmm ${replaces ? 'replace' : 'join'} --config ${file}`,
  ];
  for (const line of ['', 'Next:', ...steps.map((step, index) => `${index + 1}. ${step}`)]) print(line);
}

/** Takes back what this very call has written. An older file may have the operator's changes. */
function giveWay(cause: Overtaken, { dataDir }: Config, file: string, isFirstCall: boolean): Error {
  if (isFirstCall) for (const path of [join(dataDir, REQUEST_FILE), file]) rmSync(path, { force: true });
  const cure = isFirstCall
    ? `${file} is removed; run this command again when all nodes are members`
    : `with the proxy stopped, remove ${file}, empty ${dataDir}, and join again`;
  return new Error(`${cause.message}: ${cure}`, { cause });
}

/** The proxy fetches the data when it has been let in. A copy that is under way is not asked for again. */
function askForCopy({ dataDir }: Config): void {
  mkdirSync(dataDir, { recursive: true, mode: 0o700 });
  if (![REQUEST_FILE, LOGICAL_COPY_NOTE].some((name) => existsSync(join(dataDir, name))))
    writeFileSync(join(dataDir, REQUEST_FILE), '');
}

/** Answers the step that is left to the operator, if any. Nobody else may change the entry of an existing node. */
async function tellOthers(config: Config, replaces: boolean, print: Print): Promise<string[]> {
  const { node, nodes, admin } = config;
  const entry = entryInFile(nodes.find(({ id }) => id === node)!);
  const others =
    replaces || admin.join === 'manual'
      ? nodes.map(({ id }) => id).filter((id) => id !== node)
      : await introduce(config, entry, print);
  const command = `pgmm nodes add ${replaces ? '--replace ' : ''}--config FILE '${nodeEntry(entry)}'`;
  return others.length === 0 ? [] : [`on node ${others.join(', then on node ')}:\n     ${command}`];
}
