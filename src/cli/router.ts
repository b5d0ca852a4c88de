import { readFileSync } from 'node:fs';
import { isIPv6 } from 'node:net';
import { Command, InvalidArgumentError, Option } from 'commander';
import { DEFAULTS } from '../config/defaults.ts';
import { parseDuration, parseSize } from '../config/values.ts';
import { formatAddress, POLICIES, type Address, type Policy } from '../router/core/members.ts';
import { isLocalAddress } from '../router/login.ts';
import type { NodeTls } from '../router/node-connection.ts';
import { Router, type RouterOptions } from '../router/router.ts';
import { createLogger, type Logger } from '../runtime/log.ts';
import { TlsFiles } from '../runtime/tls-files.ts';
import { tuneV8 } from '../runtime/v8-flags.ts';
import { ClientTls } from '../session/frontend/client-tls.ts';
import { describeBuild } from '../cluster/build.ts';

const LOOPBACK = '127.0.0.1';
const SSL_MODES = ['disable', 'prefer', 'require', 'verify-full'] as const;
/** The milliseconds that open transactions have to finish at a shutdown. */
const STOP_GRACE = 9000;

interface Flags {
  readonly listen: Address;
  readonly socketDirectory?: string;
  readonly metrics?: Address;
  readonly policy: Policy;
  readonly readOnly?: true;
  readonly repeat: boolean;
  readonly repeatWrites?: true;
  readonly repeatBuffer: number;
  readonly timeout: number;
  readonly nodeTimeout: number;
  readonly sslmode?: (typeof SSL_MODES)[number];
  readonly sslrootcert?: string;
  readonly tlsCert?: string;
  readonly tlsKey?: string;
  readonly logFormat: 'json' | 'text';
}

/** `pgmm router` runs a router until SIGTERM or SIGINT. */
export function routerCommand(): Command {
  const withDefault = (flags: string, help: string, parse: (text: string) => unknown, value: string): Option =>
    new Option(flags, help).argParser(parse).default(parse(value), value);
  return new Command('router')
    .description('run a router beside an application, which keeps its sessions when a node is lost')
    .argument('<host...>', 'nodes as HOST or HOST:PORT; the router finds the others', addSeed)
    .addOption(withDefault('--listen <address>', 'PORT or HOST:PORT for clients', ownAddress, `${LOOPBACK}:5432`))
    .option('--socket-directory <dir>', 'also listen on a Unix-domain socket in this directory')
    .option('--metrics <address>', 'PORT or HOST:PORT for /metrics, /sessions, /healthz and /readyz', ownAddress)
    .addOption(new Option('--policy <policy>', 'where sessions run').choices(POLICIES).default('one'))
    .option('--read-only', 'make sessions read-only, and run them on followers while one is ready')
    .option('--no-repeat', 'fail an interrupted transaction with 40001 instead of running it again')
    .addOption(
      new Option('--repeat-writes', 'also run a block again that loses the locks of its writes').conflicts('repeat'),
    )
    .addOption(withDefault('--repeat-buffer <size>', 'largest transaction to run again', bufferSize, '1MB'))
    .addOption(withDefault('--timeout <time>', 'how long a session waits for a node', duration, '30s'))
    .addOption(withDefault('--node-timeout <time>', 'how long a node may be silent', duration, '3s'))
    .addOption(new Option('--sslmode <mode>', 'TLS to the nodes, prefer by default').choices(SSL_MODES))
    .option('--sslrootcert <file>', "authorities of the nodes' certificates; implies verify-full")
    .option('--tls-cert <file>', 'certificate for clients, required for other machines')
    .option('--tls-key <file>', 'private key of --tls-cert')
    .addOption(new Option('--log-format <format>', 'format of the log').choices(['text', 'json']).default('text'))
    .action(run);
}

async function run(seeds: readonly Address[], flags: Flags): Promise<void> {
  tuneV8();
  const log = createLogger('info', undefined, flags.logFormat);
  const signalled = new Promise((resolve) => process.once('SIGTERM', resolve).once('SIGINT', resolve));
  log.info(`starting pgmm ${describeBuild()} as a router`);
  let router: Router | undefined;
  try {
    router = new Router(optionsOf(seeds, flags, log));
    await router.start();
    log.info(`the router listens on ${formatAddress(flags.listen)}`);
    await signalled;
  } catch (error) {
    process.stderr.write(`pgmm router: ${(error as Error).message}\n`);
    process.exitCode = 1;
  }
  await router?.stop(STOP_GRACE);
}

function optionsOf(seeds: readonly Address[], flags: Flags, log: Logger): RouterOptions {
  const { listen, socketDirectory, policy, timeout, nodeTimeout } = flags;
  const isReadOnly = flags.readOnly === true;
  if (isReadOnly && policy === 'writer') throw new Error('--read-only cannot be used with --policy writer');
  return {
    seeds,
    policy,
    isReadOnly,
    timeout,
    nodeTimeout,
    log,
    listen: { ...listen, socketDirectory },
    metricsAddress: flags.metrics,
    repeats: flags.repeatWrites ? 'writes' : flags.repeat ? 'unlocked' : 'nothing',
    repeatBytes: flags.repeatBuffer,
    tls: nodeTls(flags, log),
    clientTls: clientTls(flags),
    random: Math.random,
  };
}

function nodeTls({ sslrootcert: path, sslmode }: Flags, log: Logger): NodeTls | undefined {
  const mode = sslmode ?? (path === undefined ? 'prefer' : 'verify-full');
  if (path !== undefined && mode !== 'verify-full') throw new Error('--sslrootcert requires --sslmode verify-full');
  if (mode === 'disable') return undefined;
  const ca = path === undefined ? undefined : { setting: '--sslrootcert', path };
  const files = new TlsFiles({ ca }, { minVersion: 'TLSv1.2' }, (problem) => log.error(problem));
  return { isRequired: mode !== 'prefer', verifies: mode === 'verify-full', context: () => files.current.context };
}

function clientTls({ tlsCert, tlsKey, listen: { host } }: Flags): ClientTls | undefined {
  if (tlsCert === undefined || tlsKey === undefined) {
    if (tlsCert !== tlsKey) throw new Error('--tls-cert and --tls-key must be given together');
    if (host === 'localhost' || isLocalAddress(host)) return undefined;
    throw new Error(`--listen on ${host} requires --tls-cert and --tls-key, because clients send their passwords`);
  }
  try {
    return new ClientTls({ cert: readFileSync(tlsCert), key: readFileSync(tlsKey) });
  } catch (error) {
    throw new Error(`could not load --tls-cert and --tls-key: ${(error as Error).message}`, { cause: error });
  }
}

function parseAddress(text: string, defaultPort?: number): Address {
  const match = /^(?:\[([^\]]+)\]|([\w.-]+))(?::(\d+))?$/.exec(isIPv6(text) ? `[${text}]` : text);
  const port = Number(match?.at(3) ?? defaultPort);
  if (match === null || !(port >= 1 && port <= 65_535))
    throw new InvalidArgumentError(`it must be ${defaultPort === undefined ? 'PORT' : 'HOST'} or HOST:PORT`);
  return { host: match.at(1) ?? match[2], port };
}

const ownAddress = (text: string): Address => parseAddress(/^\d+$/.test(text) ? `${LOOPBACK}:${text}` : text);

const addSeed = (text: string, earlier: readonly Address[] = []): Address[] => [
  ...earlier,
  ...text.split(',').map((one) => parseAddress(one, DEFAULTS.listen.port)),
];

function duration(text: string): number {
  const value = parseDuration(text) ?? 0;
  if (value < 1000 || value > 3_600_000) throw new InvalidArgumentError('it must be between 1s and 1h');
  return value;
}

function bufferSize(text: string): number {
  const value = parseSize(text) ?? 0;
  if (value < 1024 || value > 64 * 1024 ** 2) throw new InvalidArgumentError('it must be between 1kB and 64MB');
  return value;
}
