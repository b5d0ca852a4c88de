import { Command, InvalidArgumentError, Option } from 'commander';
import { loadConfig } from '../config/load.ts';
import { allNodes } from '../config/schema.ts';
import { parseDuration } from '../config/values.ts';
import { commandText } from '../runtime/command-text.ts';
import { configOption } from './config-option.ts';
import type { Print } from './progress.ts';
import { forceOption, type ForceOptions } from './quorum.ts';
import { RollingRestart } from './restart/rolling-restart.ts';

interface Options extends ForceOptions {
  readonly config: string;
  readonly proxyOnly?: true;
  readonly resume?: true;
  readonly dryRun?: true;
  readonly timeout: number;
}

function duration(text: string): number {
  const milliseconds = parseDuration(text);
  if (milliseconds === undefined) throw new InvalidArgumentError('expected a duration such as 30s or 10min');
  return milliseconds;
}

export function restartCommand(print: Print = console.log): Command {
  return new Command('restart')
    .description('drain and restart PostgreSQL and the proxy on one node after another')
    .argument('[nodes...]', 'the IDs of the nodes to restart; by default all')
    .addOption(configOption())
    .option('--proxy-only', 'leave PostgreSQL running')
    .addOption(new Option('--resume', 'restart only what the last restart has left').conflicts('proxyOnly'))
    .addOption(
      new Option('--timeout <time>', 'how long to wait for each drain, and for each node to return')
        .argParser(duration)
        .default(300_000, '5min'),
    )
    .option('--dry-run', 'show what would be done, but change nothing')
    .addOption(forceOption())
    .action(async (named: string[], options: Options) => {
      const config = loadConfig(options.config);
      const ids = allNodes(config).map(({ id }) => id);
      const unknown = named.find((name) => !ids.map(String).includes(name));
      if (unknown !== undefined) throw new Error(`node ${unknown} is not listed under "nodes" in ${options.config}`);
      const { proxyOnly = false, resume = false, force = false, timeout } = options;
      const nodes = named.length === 0 ? ids : named.map(Number);
      const optional = named.length === 0 ? config.followers.map(({ id }) => id) : [];
      const restart = new RollingRestart(config, { nodes, optional, proxyOnly, resume, force, timeout }, print);
      let outcome = 'nothing was restarted';
      try {
        await restart.prepare();
        if (options.dryRun === true) return;
        if (!resume) await restart.plan();
        const next = commandText(['restart', ...named, '--resume', ...(force ? ['--force'] : [])].join(' '));
        outcome = `the restart has stopped: correct this, and run "${next}"`;
        await restart.run();
      } catch (error) {
        throw new Error(`${(error as Error).message}\n${outcome}`, { cause: error });
      } finally {
        await restart.close();
      }
    });
}
