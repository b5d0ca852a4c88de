import { Command } from 'commander';
import { adminToken } from '../admin/token.ts';
import { loadConfig } from '../config/load.ts';
import { isFollower } from '../config/schema.ts';
import type { Print } from './progress.ts';
import { configOption } from './config-option.ts';
import { joinLine } from './join/token.ts';

export function tokenCommand(print: Print = console.log): Command {
  return new Command('token')
    .description('print the access token for the status page and metrics')
    .addOption(configOption())
    .option('--join', 'print the command that adds a machine, with a token that is valid for 24 hours')
    .action(({ config: file, join }: { config: string; join?: true }) => {
      const config = loadConfig(file);
      if (join && isFollower(config))
        throw new Error(`node ${config.node} is a follower: run this command on a member`);
      print(join ? joinLine(config) : adminToken(config.cluster.secret));
    });
}
