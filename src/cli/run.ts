import { resolve } from 'node:path';
import { Command } from 'commander';
import pTimeout from 'p-timeout';
import { diagnose } from '../admin/diagnosis/diagnose.ts';
import { asParagraph } from '../admin/diagnosis/text.ts';
import { Invitations } from '../features/join/invitation.ts';
import { copiedSettings } from '../config/copied-settings.ts';
import { ConfigError, loadConfig } from '../config/load.ts';
import { PASSWORDS } from '../config/own-passwords.ts';
import { isWitness, type Config } from '../config/schema.ts';
import { lockDirectory } from '../runtime/directory-lock.ts';
import { migrateDataDir } from '../upgrade/data-dir/migrations.ts';
import { tuneV8 } from '../runtime/v8-flags.ts';
import { createLogger, type Logger } from '../runtime/log.ts';
import { validateHbaRules } from '../proxy/access-check.ts';
import { installCopy } from '../proxy/operations/install-copy.ts';
import { refusePortInUse } from '../proxy/other-proxy.ts';
import { Proxy } from '../proxy/proxy.ts';
import { Reloader } from '../proxy/operations/reload.ts';
import { Witness } from '../proxy/witness.ts';
import { checkKeepalive } from './check/machine.ts';
import { refuseUnfinishedRestore } from './restore/state.ts';
import { executeAgain, OwnProgram } from './restart/own-program.ts';
import { configOption } from './config-option.ts';
import { refuseUnfinishedDecision } from './force-quorum/decision.ts';
import { describeBuild } from '../cluster/build.ts';
import { asFailure } from '../proxy/observer.ts';
import { isBug } from '../runtime/errors.ts';
import { readServerSetup } from '../proxy/operations/server-setup.ts';
import { refuseUnfinishedPromotion } from './standby/promotion-file.ts';

/**
 * The time limit for a shutdown after its drain, in milliseconds. It is just below the ten seconds after which
 * `pgmm dev` kills the proxy. The next start recovers any unfinished work, as after a crash.
 */
export const STOP_LIMIT = 9000;

const NOT_STARTED = 'the proxy has not started yet';

/**
 * `pgmm run` runs a proxy or a witness until SIGTERM or SIGINT. Only SIGTERM waits for `session.drain_timeout`. SIGHUP
 * reloads the configuration.
 */
export function runCommand(): Command {
  return new Command('run')
    .description('run a proxy or a witness')
    .addOption(configOption())
    .action(async (options: { config: string }) => {
      let config;
      try {
        config = loadConfig(options.config);
      } catch (error) {
        if (!(error instanceof ConfigError)) throw error;
        process.stderr.write(`${error.message}\n`);
        process.exitCode = 1;
        return;
      }
      const log = createLogger(config.log.level, config.node, config.log.format);
      if ((await run(config, resolve(options.config), log)) === 'restart') executeAgain();
    });
}

/**
 * Runs the proxy until a signal stops it. When the state on disk must be read again, for example to install a copy of
 * the data, the proxy is stopped and a new instance is created in the same process. For `pgmm restart`, the function
 * stops the proxy, releases `data_dir` and the signals, and returns.
 */
async function run(config: Config, file: string, log: Logger): Promise<'stop' | 'restart'> {
  tuneV8();
  let proxy: Proxy | Witness | undefined;
  const life = { isDraining: false, isOver: false };
  const isEnding = (): boolean => life.isDraining || life.isOver;
  const failed = (error: Error): void => {
    // Exit at once, so as not to act on state that may not be durable. The next start recovers from disk.
    log.fatal({ err: error }, 'the proxy cannot continue');
    process.exit(70);
  };
  const stop = (signal: NodeJS.Signals): void => {
    if (life.isOver) return;
    life.isOver = true;
    log.info(`stopping on ${signal}`);
    const message = 'shutdown timed out, probably on a connection that did not close';
    pTimeout(Promise.resolve(proxy?.stop()), { milliseconds: STOP_LIMIT, message }).then(
      () => process.exit(0),
      (error: unknown) => {
        log.error({ err: error }, 'could not stop cleanly');
        process.exit(1);
      },
    );
  };
  const drainAndStop = (signal: NodeJS.Signals): void => {
    if (isEnding()) return;
    life.isDraining = true;
    if (proxy instanceof Proxy) proxy.drain().then(() => stop(signal), failed);
    else stop(signal);
  };
  warnAboutSetup(config, log);
  try {
    const objectionToNewFollower = (): string | undefined =>
      proxy === undefined ? NOT_STARTED : proxy.nodes.objectionToNewFollower;
    const reloader = new Reloader({
      file,
      config,
      log,
      reloaded: () => proxy?.reloaded(),
      secrets: () => proxy?.secrets,
      objection: (node, leaves, isCommand) =>
        proxy === undefined ? NOT_STARTED : proxy.nodes.objection(node, leaves, isCommand),
      objectionToNewFollower,
    });
    const readSetup = isWitness(config)
      ? undefined
      : async () => ({ ...(await readServerSetup(config)), proxySettings: copiedSettings(config) });
    const invitations = new Invitations(config, (entry) => reloader.addNode(entry), readSetup, objectionToNewFollower);
    const reload = (): void => void reloader.onSignal();
    process.on('SIGHUP', reload);
    const unlock = lockDirectory(config.dataDir, { reloads: true });
    process.once('exit', unlock);
    migrateDataDir(config.dataDir);
    process.on('SIGTERM', drainAndStop).on('SIGINT', stop);
    await refusePortInUse(config);
    refuseUnfinishedRestore(config.dataDir);
    refuseUnfinishedDecision(config.dataDir);
    refuseUnfinishedPromotion(config.dataDir);
    log.info(startLine(config));
    const passwordTimer = config.postgres[PASSWORDS]?.maintain(log);
    if (!isWitness(config)) await validateHbaRules(config, log);
    const program = new OwnProgram(file);
    for (;;) {
      await installCopy(config, log).catch((error: unknown) => {
        log.error({ err: error }, `could not install the copy of the data yet: ${(error as Error).message}`);
      });
      const end = new Promise<string>((done) => (program.stopProxy = done));
      const supervisor = { failed, restart: program.stopProxy, invitations, program, nodesFile: reloader };
      proxy = await (isWitness(config) ? Witness : Proxy).create(config, log, supervisor);
      await proxy.start();
      const reason = await end;
      if (isEnding()) break;
      log.info(`stopping, to start again: ${reason}`);
      await proxy.stop();
      proxy = undefined;
      if (!(await program.whenStopped(log))) continue;
      if (isEnding()) break;
      clearInterval(passwordTimer);
      process.off('SIGHUP', reload).off('SIGTERM', drainAndStop).off('SIGINT', stop).off('exit', unlock);
      unlock();
      return 'restart';
    }
    stop('SIGTERM');
    return 'stop';
  } catch (error) {
    const [cause] = diagnose({ node: config.node, configFile: file, proxy: 'stopped', failure: asFailure(error) });
    const fields = { finding: cause.code, ...(isBug(error) && { err: error }) };
    log.fatal(fields, `could not start the proxy: ${asParagraph(cause)}`);
    process.exit(1);
  }
}

function warnAboutSetup(config: Config, log: Logger): void {
  const keepalive = checkKeepalive();
  if (keepalive.status !== 'ok') log.warn(`keepalive: ${keepalive.found}. ${keepalive.cure}`);
  const { host, access } = config.admin;
  const readable = access === 'open' ? 'status and metrics' : 'metrics';
  if (access !== 'token' && !/^(127\.|::1$|localhost$)/.test(host))
    log.warn(`anyone who reaches admin.host ${host} can read ${readable}: set admin.access to token`);
}

function startLine(config: Config): string {
  const { node, cluster, listen, peerListen, admin } = config;
  const clients = isWitness(config) ? '' : `clients on port ${listen.port}, `;
  const ports = `${clients}peers on port ${peerListen.port}, status on port ${admin.port}`;
  return `starting pgmm ${describeBuild()} as node ${node} of cluster "${cluster.name}": ${ports}`;
}
