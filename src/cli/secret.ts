import { Command } from 'commander';
import { loadConfig } from '../config/load.ts';
import { commandText } from '../runtime/command-text.ts';
import { configOption } from './config-option.ts';
import type { Print } from './progress.ts';
import { askAboutSecret, askToReload } from './reload.ts';
import { printSecretProgress, progressIn } from './secret-progress.ts';

/** `pgmm secret` shows or finishes a change of `cluster.secret`, which `pgmm reload` begins. */
export function secretCommand(print: Print = console.log): Command {
  return new Command('secret')
    .description('show how far a change of cluster.secret has come, and the next step')
    .addOption(configOption())
    .option('--finish', 'retire the old secret without waiting for the nodes that are away')
    .option('--force', 'with --finish, also disconnect running nodes that lack the new secret')
    .action(async ({ config: file, finish, force }: { config: string; finish?: true; force?: true }) => {
      if (force && !finish) throw new Error('--force requires --finish');
      const { dataDir } = loadConfig(file);
      if ((await askToReload(dataDir, { dryRun: true })).applied.includes('cluster.secret'))
        throw new Error(`the proxy has not read the changed cluster.secret: run "${commandText('reload')}"`);
      if (finish) progressIn(await askAboutSecret(dataDir, force ? 'force' : 'finish'));
      await printSecretProgress(() => askAboutSecret(dataDir, 'show'), print);
    });
}
