import { Command } from 'commander';
import { adminToken } from '../admin/token.ts';
import { loadConfig } from '../config/load.ts';
import type { Print } from './progress.ts';

/** `pgmm token` */
export function tokenCommand(print: Print = console.log): Command {
  return new Command('token')
    .description('print the access token for the status page and metrics')
    .requiredOption('--config <file>', 'configuration file')
    .action(({ config }: { config: string }) => print(adminToken(loadConfig(config).cluster.secret)));
}
