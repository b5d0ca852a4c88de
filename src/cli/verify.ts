import { setTimeout as sleep } from 'node:timers/promises';
import { Command, InvalidArgumentError, Option } from 'commander';
import { parseDuration, parseSize } from '../config/values.ts';
import { fixesFor } from './verify/fixes.ts';
import { compareDatabases } from './verify/databases.ts';
import { compareOrder } from './verify/order.ts';
import { comparePasswords, PASSWORD_FIX } from './verify/passwords.ts';
import { formatReport } from './verify/report.ts';
import type { Difference, PasswordWarning, VerifyReport, Warning } from './verify/report.ts';
import { compareSchemas } from './verify/schema.ts';
import { closeSnapshots, explainFailure, Interrupted, openSnapshots } from './verify/snapshot.ts';
import { checkState } from './verify/state.ts';
import { compareTables } from './verify/tables.ts';
import { targetsOfConfig, targetsOfPlayground, targetsOfUris } from './verify/targets.ts';
import type { Targets } from './verify/targets.ts';
import {
  compareTypeOids,
  readNodeTypes,
  RECLONE_CAUTIONS,
  TYPE_OID_RISK,
  typeOidFix,
  type NodeTypes,
} from './verify/type-oids.ts';
import { DEFAULT_CONFIG_FILE } from '../runtime/command-text.ts';

export type { Difference, VerifyReport } from './verify/report.ts';
export { targetsOfConfig, targetsOfPlayground, targetsOfUris } from './verify/targets.ts';
export type { Target, Targets } from './verify/targets.ts';

export interface VerifyOptions {
  /** How long to wait for the nodes to reach the same log index, and for differences to disappear. */
  readonly waitMs: number;
  /** The maximum lag of the proxy's replication slots, in bytes of WAL. */
  readonly maxSlotLag: number;
  /** The maximum number of differing rows to show for each table. */
  readonly rowLimit: number;
}

export const VERIFY_DEFAULTS: VerifyOptions = {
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
  readonly json?: true;
}

/** `pgmm verify` connects directly to each node's PostgreSQL server, and compares data and schema. */
export function verifyCommand(print: (line: string) => void = console.log): Command {
  return new Command('verify')
    .description('compare data and schema of all nodes, connecting directly to their PostgreSQL servers')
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
    .option('--json', 'print JSON')
    .action(async (uris: string[], options: CommandOptions, command: Command) => {
      const report = await verify(chooseTargets(uris, options, command), {
        waitMs: options.wait,
        maxSlotLag: options.maxSlotLag,
        rowLimit: options.rows,
      });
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

/**
 * Compares all nodes. A difference is reported only if it persists after `waitMs`, because commits reach the nodes at
 * different times, and the snapshots cannot be taken at the same instant.
 */
export async function verify(targets: Targets, options: Partial<VerifyOptions> = {}): Promise<VerifyReport> {
  const settings = { ...VERIFY_DEFAULTS, ...options };
  const deadline = Date.now() + settings.waitMs;
  for (;;) {
    try {
      const report = await compareOnce(targets, settings, Math.max(0, deadline - Date.now()));
      if (report.same || Date.now() >= deadline) return report;
    } catch (error) {
      if (!(error instanceof Interrupted) || Date.now() >= deadline) throw error;
    }
    await sleep(Math.min(500, Math.max(0, deadline - Date.now())));
  }
}

async function compareOnce(all: Targets, options: VerifyOptions, waitMs: number): Promise<VerifyReport> {
  const { targets } = all;
  const { common: databases, differences: missing } = await compareDatabases(all);
  const differences: Difference[] = [...missing];
  const warnings: Warning[] = [];
  let types: NodeTypes[] = [];
  const notes: string[] = [];
  let passwords: PasswordWarning[] = [];
  const compared: VerifyReport['databases'][number][] = [];
  for (const [index, name] of databases.entries()) {
    const snapshots = await openSnapshots(targets, name, waitMs);
    try {
      const schema = await compareSchemas(snapshots);
      types = await Promise.all(snapshots.map((one) => readNodeTypes(one.name, one.client)));
      warnings.push(...compareTypeOids(name, types));
      const data = await compareTables(snapshots, options.rowLimit);
      differences.push(...[...schema.differences, ...data.differences].map((one) => ({ ...one, database: name })));
      notes.push(...[...schema.notes, ...data.notes].map((note) => `${name}: ${note}`));
      if (index === 0) passwords = await comparePasswords(snapshots);
      const order = await compareOrder(targets, name);
      differences.push(...order.differences.map((one) => ({ ...one, database: name })));
      notes.push(...order.notes.map((note) => `${name}: ${note}`));
      compared.push({ name, tables: data.tables, rows: data.rows, objects: schema.objects, commits: order.commits });
      // Prepared transactions, slots and replication origins are visible server-wide, so check them only once.
      if (index === databases.length - 1)
        differences.push(...(await checkState(snapshots, options.maxSlotLag, databases[0])));
    } catch (error) {
      throw explainFailure(snapshots, error);
    } finally {
      await closeSnapshots(snapshots);
    }
  }
  const cures = fixesFor(differences, all.playground);
  // While the data differs, the operator must choose the donor, because a reclone discards a node's version.
  if (warnings.length > 0 && differences.length === 0)
    cures.push(...RECLONE_CAUTIONS, `${TYPE_OID_RISK}: ${typeOidFix(warnings, types, all.playground)}`);
  if (passwords.length > 0) cures.push(PASSWORD_FIX);
  return {
    same: differences.length === 0,
    nodes: targets.map(({ name }) => name),
    databases: compared,
    differences,
    warnings: [...warnings, ...passwords],
    notes,
    cures: all.isCluster ? cures : [],
  };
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

function count(text: string): number {
  if (!/^\d{1,6}$/.test(text)) throw new InvalidArgumentError('A whole number.');
  return Number(text);
}
