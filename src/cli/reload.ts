import { randomUUID } from 'node:crypto';
import { chmodSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { Command } from 'commander';
import { RECORDED_SETTINGS } from '../config/cluster-settings.ts';
import { loadConfig } from '../config/load.ts';
import { RELOAD_ANSWER, RELOAD_REQUEST, type ReloadAnswer, type ReloadRequest } from '../proxy/operations/reload.ts';
import { lockHolder } from '../runtime/directory-lock.ts';
import { poll } from './dev/poll.ts';
import { configOption } from './config-option.ts';
import { printSecretProgress } from './secret-progress.ts';

/** How long to wait for the proxy's answer. A reload only has to read a file. */
const RELOAD_TIMEOUT_MS = 10_000;

/** `pgmm reload` sends SIGHUP to the proxy, and prints the result of the reload. */
export function reloadCommand(print: (line: string) => void = console.log): Command {
  return new Command('reload')
    .description('reload the configuration, and list the changes that require a restart')
    .addOption(configOption())
    .option('--dry-run', 'show what would be done, but change nothing')
    .action(async ({ config: file, dryRun = false }: { config: string; dryRun?: boolean }) => {
      // Errors in the file are reported here, before the proxy is signalled.
      const { dataDir, nodes } = loadConfig(file);
      const { applied, afterRestart, problems } = await askToReload(dataDir, { dryRun });
      if (problems.length > 0) throw new Error(`nothing was changed:\n${problems.join('\n')}`);
      for (const setting of applied) print(`${dryRun ? 'would be applied' : 'applied'}: ${setting}`);
      for (const setting of afterRestart) print(`requires a restart of the proxy: ${setting}`);
      const shared = [...applied, ...afterRestart].filter((setting) => RECORDED_SETTINGS.includes(setting));
      if (shared.length > 0 && nodes.length > 1)
        print(`the cluster takes the new value only when all data nodes have it: ${shared.join(', ')}`);
      if (applied.length + afterRestart.length === 0) print('the proxy already uses this configuration');
      if (dryRun || !applied.includes('cluster.secret')) return;
      print('the admin token and the join tokens of this node have changed with it: see "pgmm token"');
      await printSecretProgress(() => askAboutSecret(dataDir, 'show'), print);
    });
}

/** Sends a reload request to the proxy that has locked `dataDir`, and waits for its answer. */
export async function askToReload(dataDir: string, wanted: Omit<ReloadRequest, 'id'>): Promise<ReloadAnswer> {
  const holder = lockHolder(dataDir);
  if (holder === undefined) throw new Error(`no proxy runs with data_dir ${dataDir}, so there is nothing to reload`);
  if (holder.reloads !== true) throw new Error(`process ${holder.pid}, which uses ${dataDir}, is not a proxy`);
  const request: ReloadRequest = { id: randomUUID(), ...wanted };
  const path = join(dataDir, RELOAD_REQUEST);
  writeFileSync(path, JSON.stringify(request));
  // The proxy must be able to read the request even if root wrote it.
  chmodSync(path, 0o644);
  process.kill(holder.pid, 'SIGHUP');
  return await poll(`process ${holder.pid} answers`, () => answerTo(dataDir, request.id), {
    timeoutMs: RELOAD_TIMEOUT_MS,
  });
}

/** Sends a request about the cluster's secret. */
export const askAboutSecret = (dataDir: string, secret: NonNullable<ReloadRequest['secret']>): Promise<ReloadAnswer> =>
  askToReload(dataDir, { dryRun: true, secret });

function answerTo(dataDir: string, id: string): ReloadAnswer | undefined {
  try {
    const answer = JSON.parse(readFileSync(join(dataDir, RELOAD_ANSWER), 'utf8')) as ReloadAnswer;
    return answer.id === id ? answer : undefined;
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === 'ENOENT') return undefined;
    throw error;
  }
}
