import { Command } from 'commander';
import { IdentityFile } from '../cluster/identity/identity.ts';
import { VolatilePosition } from '../cluster/identity/volatile-position.ts';
import { loadConfig } from '../config/load.ts';
import type { Config } from '../config/schema.ts';
import { commandText } from '../runtime/command-text.ts';
import { configOption } from './config-option.ts';
import type { Print } from './progress.ts';

export function confirmLogCommand(print: Print = console.log): Command {
  return new Command('confirm-log')
    .description('declare that this machine was only restarted, not restored, so that it waits for no lost voter')
    .addOption(configOption())
    .action((options: { readonly config: string }) => print(confirmLog(loadConfig(options.config))));
}

function confirmLog({ dataDir, node }: Config): string {
  const identity = new IdentityFile(dataDir).current;
  if (identity === undefined) throw new Error(`${dataDir} has no decision log`);
  const position = new VolatilePosition(identity.log);
  const recorded = position.read();
  if (identity.isCopy === true)
    throw new Error(`data_dir is a copy: start all voters, or run "${commandText('force-quorum')}" if one is lost`);
  if (recorded !== undefined)
    return (
      `nothing to confirm: this machine has not restarted since node ${node} last voted; if it does not vote, ` +
      `"${commandText('status')}" says why`
    );
  position.write(0);
  position.close();
  return `node ${node} votes again`;
}
