import { setTimeout as sleep } from 'node:timers/promises';
import { Command, InvalidArgumentError, Option } from 'commander';
import { parseDuration, parseSize } from '../config/values.ts';
import { UNREACHABLE } from '../cluster/links/command-channel.ts';
import { MIN_RATE } from '../features/comparison/verify/service.ts';
import { INTERRUPTED } from '../features/comparison/verify/snapshot.ts';
import { errorCode } from '../postgres/errors.ts';
import { PRINT_INTERVAL_MS, type Print } from './progress.ts';
import { compareOnce, type Pass, type VerifyOptions } from './verify/compare.ts';
import { withIndexes } from './verify/indexes.ts';
import { formatReport, type VerifyReport } from './verify/report.ts';
import { FollowersBehind } from './verify/snapshot.ts';
import { targetsOfConfig, targetsOfPlayground, targetsOfUris, type Targets } from './verify/targets.ts';
import { DEFAULT_CONFIG_FILE } from '../runtime/command-text.ts';

export type { VerifyReport } from './verify/report.ts';
export { targetsOfConfig, targetsOfPlayground, targetsOfUris } from './verify/targets.ts';
export type { Targets } from './verify/targets.ts';

const VERIFY_DEFAULTS: VerifyOptions = {
  waitMs: 10_000,
  maxSlotLag: 16 * 1024 * 1024,
  rowLimit: 10,
};

interface CommandOptions {
  readonly config?: string;
  readonly dir?: string;
  readonly wait: number;
  readonly maxSlotLag: number;
  readonly rows: number;
  readonly maxRate?: number;
  readonly indexes?: true;
  readonly json?: true;
}

/** `pgmm verify` compares the data and schema of all nodes. Its progress goes to standard error. */
export function verifyCommand(print: Print = console.log): Command {
  return new Command('verify')
    .description('compare data and schema of all nodes, through their proxies or else directly')
    .argument('[uri...]', 'PostgreSQL servers (not proxies), instead of --config or --dir')
    .option('--config <file>', `compare the nodes of this configuration file (default: ${DEFAULT_CONFIG_FILE})`)
    .option('--dir <dir>', 'compare the nodes of this playground')
    .addOption(
      new Option('--wait <duration>', 'how long to wait for the nodes to converge')
        .argParser(duration)
        .default(VERIFY_DEFAULTS.waitMs, `${VERIFY_DEFAULTS.waitMs / 1000}s`),
    )
    .addOption(
      new Option('--max-slot-lag <size>', 'maximum lag of a replication slot')
        .argParser(size)
        .default(VERIFY_DEFAULTS.maxSlotLag, `${VERIFY_DEFAULTS.maxSlotLag / 2 ** 20}MB`),
    )
    .option('--rows <n>', 'number of differing rows to show per table', count, VERIFY_DEFAULTS.rowLimit)
    .option('--max-rate <size>', 'how much of its tables each node reads in a second (default: no limit)', rate)
    .option('--indexes', 'also check B-tree indexes, in the databases that have the extension amcheck')
    .option('--json', 'print JSON')
    .action(async (uris: string[], options: CommandOptions, command: Command) => {
      const targets = chooseTargets(uris, options, command);
      let step = '';
      const timer = setInterval(() => console.error(step), PRINT_INTERVAL_MS);
      const report = await verify(targets, {
        waitMs: options.wait,
        maxSlotLag: options.maxSlotLag,
        rowLimit: options.rows,
        maxRate: options.maxRate,
        indexes: options.indexes,
        progress: (text) => (step = text),
      }).finally(() => clearInterval(timer));
      if (options.json) print(JSON.stringify(report, null, 2));
      else for (const line of formatReport(report)) print(line);
      if (!report.same) process.exitCode = 1;
    });
}

function chooseTargets(uris: readonly string[], { config, dir }: CommandOptions, command: Command): Targets {
  const ways = [uris.length > 0, config !== undefined, dir !== undefined].filter(Boolean).length;
  if (ways > 1) command.error('error: specify one of --config, --dir, or two or more URIs');
  if (config !== undefined || ways === 0) return targetsOfConfig(config ?? DEFAULT_CONFIG_FILE);
  if (dir !== undefined) return targetsOfPlayground(dir);
  if (uris.length < 2) command.error('error: at least two servers are required');
  return targetsOfUris(uris);
}

export async function verify(targets: Targets, options: Partial<VerifyOptions> = {}): Promise<VerifyReport> {
  const report = await compare(targets, options);
  return options.indexes === true ? await withIndexes(report, targets, options.progress) : report;
}

/**
 * Compares all nodes. A difference is reported only if it persists after `waitMs`, and in two passes in a row,
 * because jobs such as CREATE INDEX CONCURRENTLY reach the nodes at different times. A pass that begins after `waitMs`
 * skips the tables that were equal, so a large database is read only once.
 */
async function compare(targets: Targets, options: Partial<VerifyOptions>): Promise<VerifyReport> {
  const { waitMs, ...settings } = { ...VERIFY_DEFAULTS, ...options };
  const deadline = Date.now() + waitMs;
  const pass: Pass = {
    ...settings,
    timeLeft: () => Math.max(0, deadline - Date.now()),
    equal: new Map(),
    previous: [],
    behind: new Set(),
  };
  for (let reports = 0, failures = 0; ;) {
    try {
      const report = await compareOnce(targets, pass);
      const needed = report.differences.some(({ kind }) => kind === 'interrupted') ? 3 : 2;
      if (report.same || (++reports >= needed && pass.timeLeft() === 0)) return report;
    } catch (error) {
      if (error instanceof FollowersBehind) {
        for (const name of error.followers) pass.behind.add(name);
        continue;
      }
      const isTransient = [INTERRUPTED, UNREACHABLE].includes(errorCode(error));
      if (!isTransient || (++failures > 1 && pass.timeLeft() === 0)) throw error;
    }
    pass.progress?.('waiting for the nodes to converge');
    await sleep(Math.min(500, pass.timeLeft()));
    if (pass.timeLeft() > 0) pass.equal.clear();
  }
}

function duration(text: string): number {
  const value = text === '0' ? 0 : parseDuration(text);
  if (value === undefined) throw new InvalidArgumentError('A duration such as 500ms or 10s.');
  return value;
}

function size(text: string): number {
  const value = parseSize(text);
  if (value === undefined) throw new InvalidArgumentError('A size such as 16MB.');
  return value;
}

function rate(text: string): number {
  if (size(text) < MIN_RATE) throw new InvalidArgumentError('At least 32kB.');
  return size(text);
}

function count(text: string): number {
  if (!/^\d{1,6}$/.test(text)) throw new InvalidArgumentError('A whole number.');
  return Number(text);
}
