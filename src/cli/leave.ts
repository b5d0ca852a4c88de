import { Command } from 'commander';
import { loadConfig } from '../config/load.ts';
import { leave, type LeaveOptions } from '../proxy/operations/leave.ts';

/** `pgmm leave` */
export function leaveCommand(print: (line: string) => void = console.log): Command {
  return new Command('leave')
    .description('make this node an ordinary PostgreSQL server, keeping its data; stop the proxy first')
    .requiredOption('--config <file>', 'configuration file')
    .option('--removed', 'roll back prepared transactions, after "pgmm nodes remove" on the other nodes')
    .option('--dry-run', 'show what would be done, but change nothing')
    .action(async ({ config, ...options }: LeaveOptions & { config: string }) => {
      for (const line of await leave(loadConfig(config), options)) print(line);
    });
}
