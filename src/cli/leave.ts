import { Command } from 'commander';
import { loadConfig } from '../config/load.ts';
import { leave, type LeaveOptions } from '../proxy/operations/leave.ts';

/** `pgmm leave` */
export function leaveCommand(print: (line: string) => void = console.log): Command {
  return new Command('leave')
    .description("make this node's PostgreSQL an ordinary server again, with all its data; with the proxy stopped")
    .requiredOption('--config <file>', 'the configuration file')
    .option('--removed', 'the cluster goes on without this node ("pgmm nodes remove"): roll back what is prepared here')
    .option('--dry-run', 'only say what would happen')
    .action(async ({ config, ...options }: LeaveOptions & { config: string }) => {
      for (const line of await leave(loadConfig(config), options)) print(line);
    });
}
