import { existsSync, readdirSync } from 'node:fs';
import { join } from 'node:path';
import type { Config } from '../../config/schema.ts';
import { detachCopy } from '../copy/detach.ts';
import type { Print } from '../progress.ts';
import { finishPrepared } from './new-cluster.ts';
import { describeTarget, examineServer, recover, stageBackup, underUnit, type Restoration } from './recovery.ts';

/** These settings keep the copy from writing to an archive, consuming a publisher's slot, and running jobs. */
const ISOLATION = {
  archive_mode: 'off',
  synchronous_standby_names: '',
  max_logical_replication_workers: '0',
  'cron.launch_active_jobs': 'off',
};

/** Restores a backup as an ordinary server that belongs to no cluster. */
export async function rehearse(config: Config, restoration: Restoration, dryRun: boolean, print: Print): Promise<void> {
  const { dataDirectory } = restoration.server;
  await examineServer(config, restoration);
  const slots = join(dataDirectory, 'pg_replslot');
  if (existsSync(slots) && readdirSync(slots).some((name) => name.startsWith('pgmm_')))
    throw new Error(`${dataDirectory} has the data of a node: rehearse on a spare server`);
  if (existsSync(join(dataDirectory, 'standby.signal')))
    throw new Error(`${dataDirectory} has the data of a standby: rehearse on a spare server`);
  print(describeTarget(restoration));
  if (dryRun) {
    print(`would move ${dataDirectory} aside, and restore entry ${restoration.plan.index} as an ordinary server`);
    return;
  }
  await stageBackup(config, { ...restoration, settings: ISOLATION }, () => Promise.resolve(), print);
  await underUnit(dataDirectory, print, async () => {
    await recover(config, restoration, print);
    await finishPrepared(config, restoration, print);
    await detachCopy(config, false, print);
  });
  print(`it has the data of entry ${restoration.plan.index}; archiving, subscriptions and pg_cron are turned off`);
}
