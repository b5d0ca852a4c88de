import { Command } from 'commander';
import { loadConfig } from '../config/load.ts';
import { adopt } from '../proxy/operations/adopt.ts';

interface Options {
  readonly config: string;
  readonly lostLog?: true;
  readonly dryRun?: true;
}

/** `pgmm adopt` */
export function adoptCommand(print: (line: string) => void = console.log): Command {
  return new Command('adopt')
    .description(
      "take the PostgreSQL that is there for this node's own, after it was copied from another node; with the proxy stopped",
    )
    .requiredOption('--config <file>', 'the configuration file')
    .option('--lost-log', 'the decision log is lost: begin with an empty one (read docs/reference/identity.md first)')
    .option('--dry-run', 'only say whether it can be done')
    .action(async ({ config, lostLog, dryRun }: Options) => {
      for (const line of await adopt(loadConfig(config), lostLog === true, dryRun === true)) print(line);
      if (dryRun !== true) print('start the proxy now');
    });
}
