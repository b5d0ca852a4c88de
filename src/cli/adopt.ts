import { existsSync } from 'node:fs';
import { join } from 'node:path';
import { Command } from 'commander';
import type { FindingCode } from '../admin/diagnosis/finding.ts';
import { asParagraph } from '../admin/diagnosis/text.ts';
import type { ClusterStatus } from '../admin/status.ts';
import { IdentityFile } from '../cluster/identity/identity.ts';
import { commandSecrets } from '../cluster/secrets/keyring.ts';
import { loadConfig } from '../config/load.ts';
import { isFollower, isWitness, type Config } from '../config/schema.ts';
import { adopt, adoptLocked } from '../proxy/operations/adopt.ts';
import { findDamaged } from '../proxy/operations/damaged-files.ts';
import { refuseServerInUse } from '../proxy/other-proxy.ts';
import { commandText } from '../runtime/command-text.ts';
import { whyUnreachable } from './check/machine.ts';
import { configOption } from './config-option.ts';
import { poll } from './dev/poll.ts';
import { refuseUnfinishedDecision } from './force-quorum/decision.ts';
import { hasLostOnlyLog } from './force-quorum/survivor.ts';
import { startProxy } from './join/watch.ts';
import type { Print } from './progress.ts';
import { forceOption, majorityOf, refuseToBreakQuorum, runningOthers, type ForceOptions } from './quorum.ts';
import { refuseUnfinishedRestore } from './restore/state.ts';
import { controlService, requireRoot } from './service.ts';
import { readStoredLog } from './stored-log.ts';

interface Options extends ForceOptions {
  readonly config: string;
  readonly lostLog?: true;
  readonly start?: true;
  readonly dryRun?: true;
}

const NEEDS_OPERATOR: readonly FindingCode[] = ['fenced', 'log-lost', 'wrong-server', 'replay-failing'];

export function adoptCommand(print: Print = console.log): Command {
  return new Command('adopt')
    .description("accept a manual copy of another node's data, or continue after the loss of the decision log")
    .addOption(configOption())
    .option('--lost-log', 'replace a lost, old or damaged data_dir (see docs/how-to/reclone.md)')
    .option('--start', 'as root: stop the service first, and start it afterwards')
    .option('--dry-run', 'show what would be done, but change nothing')
    .addOption(forceOption())
    .action((options: Options) => run(loadConfig(options.config), options, print));
}

async function run(config: Config, options: Options, print: Print): Promise<void> {
  const { lostLog = false, start = false, dryRun = false } = options;
  if (start) requireRoot();
  refuseUnfinishedRestore(config.dataDir);
  refuseUnfinishedDecision(config.dataDir);
  // The proxy would not start with a damaged file of secrets, whose error says what to do.
  commandSecrets(config.dataDir, config.cluster.secret);
  // Always begin with a dry run, so that a refusal leaves the service running.
  const plan = await adoptLocked(config, lostLog, true);
  if (lostLog && options.force !== true) await refuseForgottenNodes(config);
  await refuseToBreakQuorum(config, options, await isProxyRunning(config));
  if (dryRun) {
    print(plan.join('\n'));
    return;
  }
  if (start) await stopService(config);
  if (await isProxyRunning(config))
    throw new Error(
      `the proxy is running, as port ${config.peerListen.port} is in use: stop it first, or use sudo and --start`,
    );
  if (!isWitness(config)) await refuseServerInUse(config);
  for (const line of await adopt(config, lostLog)) print(line);
  if (lostLog && (await hasLostOnlyLog(config))) {
    print(`no other node has the decision log: begin a new one with "${commandText('force-quorum')}"`);
    print(
      'if the cluster has nodes that the configuration does not list, restore "nodes" instead, and start the proxy',
    );
    return;
  }
  const awaitsVoters = lostLog && needsVotingRight(config) && (await lacksVoters(config));
  if (awaitsVoters)
    print(
      `node ${config.node} votes again when ${majorityOf(config)} other voters have admitted it, and fewer are ` +
        'running: start them, or see docs/how-to/lost-majority.md',
    );
  if (!start) {
    print('start the proxy now');
    return;
  }
  if (awaitsVoters || isWitness(config)) return controlService({ action: 'start' });
  await startProxy(config, print, (status) => {
    // A second accident, such as a refused log, would otherwise keep this command waiting forever.
    const stuck = status?.findings.find(({ code }) => NEEDS_OPERATOR.includes(code));
    if (stuck !== undefined) return asParagraph(stuck);
    if (status?.reclone?.state === 'held') return status.reclone.problem ?? undefined;
    // Peers whose ports are open may have lost their logs too.
    const canBeAdmitted = status === undefined || !needsVotingRight(config) || !hasTooFewVoters(config, status);
    return canBeAdmitted ? undefined : `too few other nodes can vote at present: see "${commandText('status')}"`;
  });
}

/**
 * Throws if a node that lists only itself has an intact log, which is known to have been longer although PostgreSQL
 * has nothing beyond it. That is the state of a machine restored to a time before the other nodes joined, once one of
 * them has connected. With a new log, it would be a second cluster.
 */
async function refuseForgottenNodes(config: Config): Promise<void> {
  const { dataDir, node, nodes } = config;
  if (isFollower(config)) return;
  if (nodes.length > 1 || !existsSync(join(dataDir, 'raft')) || (await findDamaged(config)).length > 0) return;
  const { lastIndex } = await readStoredLog(dataDir);
  const decided = new IdentityFile(dataDir).current?.decided ?? 0;
  if (lastIndex === 0 || decided <= lastIndex || (await hasLostOnlyLog(config))) return;
  throw new Error(
    `node ${node} was restored to an earlier time, and its configuration lists no other node: copy "nodes" from a ` +
      'running node first, or use --force if the cluster has no other node',
  );
}

const needsVotingRight = (config: Config): boolean =>
  !isFollower(config) && new IdentityFile(config.dataDir).current?.voice.counts === false;

const hasTooFewVoters = (config: Config, { voicelessPeers }: ClusterStatus): boolean =>
  voicelessPeers.length > 0 &&
  config.nodes.length - 1 + Number(config.referee !== undefined) - voicelessPeers.length < majorityOf(config);

async function stopService({ dataDir }: Config): Promise<void> {
  await controlService({ action: 'stop' });
  if (existsSync(dataDir)) return;
  // The service user may lack the right to create `data_dir`. systemd creates it whenever the service starts.
  await controlService({ action: 'start' });
  await poll(`the service creates ${dataDir}`, () => existsSync(dataDir), { timeoutMs: 60_000 });
  await controlService({ action: 'stop' });
}

/** Checks the peer port, because the lock file of a running proxy may have been deleted with `data_dir`. */
async function isProxyRunning({ peerListen: { host, port } }: Config): Promise<boolean> {
  return (await whyUnreachable({ host: ['0.0.0.0', '::'].includes(host) ? '127.0.0.1' : host, port })) === undefined;
}

/** Whether too few voters are running to admit this node's new decision log. */
async function lacksVoters(config: Config): Promise<boolean> {
  const votes = (await runningOthers(config)).length + Number(config.referee !== undefined);
  return config.nodes.length > 1 && votes < majorityOf(config);
}
