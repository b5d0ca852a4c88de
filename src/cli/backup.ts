import { resolve } from 'node:path';
import { Command, InvalidArgumentError } from 'commander';
import { loadConfig } from '../config/load.ts';
import { isWitness } from '../config/schema.ts';
import { takeBackup } from './backup/base.ts';
import { createRestorePoint } from './backup/point.ts';
import type { Print } from './progress.ts';
import { configOption } from './config-option.ts';

interface Options {
  readonly config: string;
  readonly to?: string;
  readonly point?: string;
  readonly dryRun?: true;
}

export function backupCommand(print: Print = console.log): Command {
  return new Command('backup')
    .description('take a base backup from this node, or create a restore point (see docs/how-to/backup.md)')
    .addOption(configOption())
    .option('--to <directory>', 'new or empty directory for the base backup')
    .option('--point <name>', 'create a restore point, and wait until it is archived', pointName)
    .option('--dry-run', 'show what would be done, but change nothing')
    .action(async ({ config: file, to, point, dryRun }: Options) => {
      if (to === undefined && point === undefined) throw new Error('specify --to DIRECTORY, --point NAME, or both');
      const config = loadConfig(file);
      if (isWitness(config)) throw new Error(`node ${config.node} is a witness: it has no data to back up`);
      if (to !== undefined) await takeBackup(config, resolve(to), dryRun === true, print);
      if (point !== undefined) await createRestorePoint(config, point, dryRun === true, print);
    });
}

function pointName(text: string): string {
  if (/^[\w.:-]{1,40}$/.test(text)) return text;
  throw new InvalidArgumentError('expected up to 40 letters, digits and _ . : -');
}
