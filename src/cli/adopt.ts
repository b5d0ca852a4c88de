import { Command } from 'commander';
import { loadConfig } from '../config/load.ts';
import { adopt } from '../proxy/operations/adopt.ts';
import { configOption } from './config-option.ts';

interface Options {
  readonly config: string;
  readonly lostLog?: true;
  readonly dryRun?: true;
}

export function adoptCommand(print: (line: string) => void = console.log): Command {
  return new Command('adopt')
    .description("accept a manual copy of another node's data as this node's; stop the proxy first")
    .addOption(configOption())
    .option('--lost-log', 'start with an empty decision log (see docs/reference/identity.md)')
    .option('--dry-run', 'show what would be done, but change nothing')
    .action(async ({ config, lostLog, dryRun }: Options) => {
      for (const line of await adopt(loadConfig(config), lostLog === true, dryRun === true)) print(line);
      if (dryRun !== true) print('start the proxy now');
    });
}
