import { Command } from 'commander';
import { adminToken } from '../admin/token.ts';
import { loadConfig } from '../config/load.ts';
import type { Print } from './progress.ts';

/** `pgmm token` */
export function tokenCommand(print: Print = console.log): Command {
  return new Command('token')
    .description('print what other machines need for status page and metrics, where admin.access is "token"')
    .requiredOption('--config <file>', 'the configuration file')
    .action(({ config }: { config: string }) => print(adminToken(loadConfig(config).cluster.secret)));
}
