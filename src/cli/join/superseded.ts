import { copyFileSync, rmSync } from 'node:fs';
import { basename, join } from 'node:path';
import { isWitness, type Config } from '../../config/schema.ts';
import { leave } from '../../proxy/operations/leave.ts';
import { lockHolder } from '../../runtime/directory-lock.ts';
import type { Print } from '../progress.ts';
import { putLogAside } from '../restore/state.ts';
import { controlService } from '../service.ts';
import type { JoinOptions } from './config.ts';

/** Removes this node from a cluster that `pgmm force-quorum` has superseded, so that it can join the new cluster. */
export async function retireNode(config: Config, { config: file, start }: JoinOptions, print: Print): Promise<void> {
  if (lockHolder(config.dataDir) !== undefined) {
    if (start !== true) throw new Error('the proxy is running: stop it first, or use sudo and --start');
    await controlService({ action: 'stop' });
  }
  if (!isWitness(config)) await leave(config, { removed: true });
  const aside = await putLogAside(config.dataDir);
  copyFileSync(file, join(aside, basename(file)));
  rmSync(file);
  print(`this machine was node ${config.node} of "${config.cluster.name}": its log and configuration are in ${aside}`);
  if (!isWitness(config)) print('its databases will be kept as …_pgmm_old_…');
}
