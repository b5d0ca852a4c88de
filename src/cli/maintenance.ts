import { existsSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { Argument, Command } from 'commander';
import type { ClusterStatus } from '../admin/status.ts';
import { loadConfig } from '../config/load.ts';
import { isFollower, isWitness, type Config } from '../config/schema.ts';
import { EXCLUSION_FILE, IN_MAINTENANCE, MAINTENANCE_FILE } from '../proxy/operations/maintenance.ts';
import { lockHolder } from '../runtime/directory-lock.ts';
import { removeDurably, replaceDurably } from '../runtime/durable-file.ts';
import { poll } from './dev/poll.ts';
import { timeLeft } from './progress.ts';
import { askOwnStatus, tryAskOwnStatus } from './status/ask.ts';
import { configOption } from './config-option.ts';
import { forceOption, refuseToBreakQuorum, type ForceOptions } from './quorum.ts';
import { commandText } from '../runtime/command-text.ts';
import { plural } from '../runtime/plural.ts';

interface Options extends ForceOptions {
  readonly config: string;
  readonly dryRun?: true;
  readonly exclude?: true;
  readonly wait: boolean;
}

/** How long to wait for the proxy to answer, or to notice that maintenance was switched on or off. */
const PROXY_TIMEOUT_MS = 10_000;
const POLL_INTERVAL_MS = 500;

export function maintenanceCommand(print: (line: string) => void = console.log): Command {
  return new Command('maintenance')
    .description('drain the clients of this node while it keeps replicating, or admit them again')
    .addArgument(new Argument('<switch>', 'start or end maintenance').choices(['on', 'off']))
    .addOption(configOption())
    .option('--exclude', 'with "on": also exclude the node, so that commits do not wait for it')
    .option('--dry-run', 'show what would be done, but change nothing')
    .option('--no-wait', 'do not wait for clients to leave, or for the node to accept writes')
    .addOption(forceOption())
    .action(async (wanted: 'on' | 'off', options: Options) => {
      const { config: file, dryRun, wait } = options;
      const exclude = options.exclude === true;
      if (exclude && wanted === 'off') throw new Error('--exclude applies only to "maintenance on"');
      const config = loadConfig(file);
      if (isWitness(config)) throw new Error(`node ${config.node} is a witness: it has no clients`);
      if (exclude && isFollower(config))
        throw new Error(`node ${config.node} is a follower, for which no commit waits: omit --exclude`);
      const running = await runningNode(config);
      if (wanted === 'on') await refuseToBreakQuorum(config, options);
      await (wanted === 'on' ? begin : end)(config, { running, dryRun: dryRun === true, exclude, wait, print });
    });
}

interface Step {
  readonly running: ClusterStatus | undefined;
  readonly dryRun: boolean;
  readonly exclude: boolean;
  readonly wait: boolean;
  readonly print: (line: string) => void;
}

async function begin(config: Config, { running, dryRun, exclude, wait, print }: Step): Promise<void> {
  const { node } = config;
  if (running !== undefined) for (const line of describeAvailableNodes(running)) print(line);
  if (dryRun) {
    print(
      running === undefined
        ? `node ${node} would accept no clients when its proxy is started`
        : `node ${node} would accept no new clients, and end the sessions of ${running.clients} when their ` +
            'transactions end, after session.drain_timeout',
    );
    if (exclude) print(`node ${node} would then be excluded`);
    return;
  }
  const path = join(config.dataDir, MAINTENANCE_FILE);
  if (exclude) await replaceDurably(join(config.dataDir, EXCLUSION_FILE), '');
  // Keep an existing file, because its modification time is reported as the start of maintenance.
  if (!existsSync(path)) await replaceDurably(path, '');
  if (running === undefined) {
    print(`node ${node} is in maintenance when its proxy is started, until "${commandText('maintenance off')}"`);
    return;
  }
  const begun = await untilApplied(config, (since) => since !== null);
  if (begun.drain?.phase === 'announcing') {
    print(`waiting for load balancers to notice the drain${timeLeft(begun.drain.secondsLeft)}`);
    while ((await statusInMaintenance(config)).drain?.phase === 'announcing') await sleep(POLL_INTERVAL_MS);
  }
  print(
    `node ${node} is in maintenance since ${begun.maintenance}, until "${commandText('maintenance off')}": ` +
      'new clients are refused',
  );
  if (wait) await untilDrained(config, begun, print);
  if (wait && exclude) await untilExcluded(config, print);
}

async function untilExcluded(config: Config, print: (line: string) => void): Promise<void> {
  const isExcluded = async (): Promise<boolean> => {
    const { nodes, keptOut } = await statusInMaintenance(config);
    return keptOut === true && nodes.some(({ id, state }) => id === config.node && state !== 'member');
  };
  const what = `node ${config.node} is excluded, which needs a leader and enough other members`;
  await poll(what, isExcluded, { timeoutMs: 3 * PROXY_TIMEOUT_MS });
  print(`node ${config.node} is excluded: commits do not wait for it, and it catches up in the background`);
}

async function end(config: Config, { running, dryRun, wait, print }: Step): Promise<void> {
  const { node, dataDir, session } = config;
  const path = join(dataDir, MAINTENANCE_FILE);
  const isOn = statSync(path, { throwIfNoEntry: false }) !== undefined;
  if (dryRun) {
    print(isOn ? `node ${node} would accept clients again` : `node ${node} is not in maintenance`);
    return;
  }
  await removeDurably(join(dataDir, EXCLUSION_FILE));
  if (wait && isOn && running !== undefined) await untilReady(config, print);
  await removeDurably(path);
  if (running !== undefined) await untilApplied(config, (since) => since === null);
  if (wait && isOn && running !== undefined) {
    // If the next node were drained at once, a load balancer could be left without any node.
    print(`waiting for load balancers to notice node ${node}${timeLeft(session.drainDelay / 1000)}`);
    await sleep(session.drainDelay);
  }
  if (!isOn) print(`node ${node} is not in maintenance`);
  else print(`node ${node} accepts clients again${running === undefined ? ' when its proxy is started' : ''}`);
}

/** Returns the status of the local proxy, or undefined if the proxy is not running. */
async function runningNode(config: Config): Promise<ClusterStatus | undefined> {
  if (lockHolder(config.dataDir) === undefined) return undefined;
  // Retry, because a starting proxy locks `data_dir` before it listens on the admin port.
  return await poll(`node ${config.node} reports its state`, () => askOwnStatus(config), {
    timeoutMs: PROXY_TIMEOUT_MS,
  });
}

async function untilApplied(config: Config, isApplied: (since: string | null) => boolean): Promise<ClusterStatus> {
  const probe = async (): Promise<ClusterStatus | undefined> => {
    const status = await askOwnStatus(config);
    return isApplied(status.maintenance ?? null) ? status : undefined;
  };
  return await poll(`the proxy of node ${config.node} has applied the change`, probe, { timeoutMs: PROXY_TIMEOUT_MS });
}

async function statusInMaintenance(config: Config): Promise<ClusterStatus> {
  const status = await askOwnStatus(config);
  if (status.maintenance === null) throw new Error('maintenance was ended meanwhile');
  return status;
}

async function untilDrained(config: Config, begun: ClusterStatus, print: (line: string) => void): Promise<void> {
  let lastPrinted: string | undefined;
  const probe = async (): Promise<boolean> => {
    const { clients, drain } = await statusInMaintenance(config);
    const awaitsPools = drain?.phase === 'waiting';
    const left = plural(clients, 'client');
    const awaited = awaitsPools ? `${left} to disconnect` : `the transactions of ${left} to end`;
    if (awaited !== lastPrinted && clients > 0)
      print(`waiting for ${awaited}${awaitsPools ? timeLeft(drain.secondsLeft) : ''}`);
    lastPrinted = awaited;
    return clients === 0;
  };
  // There is no timeout. The operator can interrupt the command, and the node then stays in maintenance.
  while (!(await probe())) await sleep(POLL_INTERVAL_MS);
  // Repeat the quorum check from the start of the command. Another node may have failed while the clients were leaving,
  // or --force may have skipped that check.
  const verdict = await refuseToBreakQuorum(config, {}).then(
    () => 'its PostgreSQL, its proxy and its machine may be stopped',
    () => 'but the other nodes are not a quorum, so all writes stop while it is down',
  );
  print(`no client is left on node ${begun.node}: ${verdict}`);
}

/**
 * Waits until only maintenance mode keeps the node from accepting writes. If maintenance ended while a restarted node
 * was still catching up, clients could connect, but their writes would fail.
 */
async function untilReady(config: Config, print: (line: string) => void): Promise<void> {
  const work = isFollower(config) ? 'serve reads' : 'accept writes';
  let lastPrinted: string | undefined;
  const probe = async (): Promise<boolean> => {
    const others = whyNotReady(await tryAskOwnStatus(config));
    if (others !== lastPrinted && others !== '') print(`waiting until node ${config.node} can ${work}: ${others}`);
    lastPrinted = others;
    return others === '';
  };
  while (!(await probe())) await sleep(POLL_INTERVAL_MS);
}

/** Returns the reasons, other than maintenance, why the node is not ready, or '' if there are none. */
function whyNotReady(status: ClusterStatus | undefined): string {
  if (status === undefined) return 'its proxy does not answer yet';
  const others = (status.notFollowing ?? status.reasons)
    .filter((reason) => !reason.startsWith(IN_MAINTENANCE))
    .join('; ');
  return others === '' ? '' : others + timeLeft(status.catchUp?.secondsLeft ?? null);
}

/** Returns a message that lists the nodes to which clients can switch while this node is in maintenance. */
function describeAvailableNodes({ nodes, followers = [], notFollowing, node }: ClusterStatus): string[] {
  const others = [
    ...nodes.filter(({ state, reachable }) => state === 'member' && reachable),
    ...(notFollowing === undefined ? [] : followers.filter(({ ready }) => ready)),
  ].filter(({ id, report }) => id !== node && (report?.maintenance ?? null) === null);
  if (others.length === 0) return ['warning: no other member is reachable, so clients cannot connect anywhere'];
  return [`node ${others.map(({ id }) => id).join(', ')} can accept the clients`];
}
