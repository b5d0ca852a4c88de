import { existsSync } from 'node:fs';
import { Command } from 'commander';
import { loadConfig } from '../config/load.ts';
import { leave, type LeaveOptions } from '../proxy/operations/leave.ts';
import { refuseServerInUse } from '../proxy/other-proxy.ts';
import { configOption } from './config-option.ts';
import { refuseMissingCommits } from './leave/missing-commits.ts';
import { refuseToAbandonQuorum, type ForceOptions } from './quorum.ts';
import { configOfCopy, detachCopy, examineCopy } from './copy/detach.ts';
import { addServerOptions, refuseServerOptions } from './init/options.ts';

interface Options extends LeaveOptions, ForceOptions {
  readonly config: string;
  readonly copy?: true;
}

export function leaveCommand(print: (line: string) => void = console.log): Command {
  const command = new Command('leave')
    .description('make this node an ordinary PostgreSQL server, keeping its data; stop the proxy first')
    .addOption(configOption())
    .option('--removed', 'roll back prepared transactions, after "pgmm nodes remove" on the other nodes')
    .option('--dry-run', 'show what would be done, but change nothing')
    .option('--force', 'continue even if this node may lack commits, or the other nodes are not a quorum')
    .option('--copy', 'the server is a restored backup or a promoted standby; needs no configuration file');
  return addServerOptions(command).action(async ({ config: file, ...options }: Options) => {
    if (options.copy) {
      const server = configOfCopy(command);
      await examineCopy(server, print);
      return detachCopy(server, options.dryRun === true, print);
    }
    refuseServerOptions(command, '--copy');
    if (!existsSync(file))
      throw new Error(`${file} does not exist: on a restored backup or a promoted standby, use --copy`);
    const config = loadConfig(file);
    // Skip the check for a node that was removed from a two-node cluster: the remaining node is a quorum by itself.
    if (options.removed !== true || config.nodes.length > 2) await refuseToAbandonQuorum(config, options);
    const check = async (): Promise<void> => {
      await refuseServerInUse(config);
      await refuseMissingCommits(config, options, print);
    };
    for (const line of await leave(config, options, check)) print(line);
  });
}
