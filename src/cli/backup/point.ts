import { pointLabel } from '../../features/backup/wal-events.ts';
import type { Config } from '../../config/schema.ts';
import { inDatabase } from '../../proxy/operations/own-connection.ts';
import { poll } from '../dev/poll.ts';
import type { Print } from '../progress.ts';
import { askOwnStatus } from '../status/ask.ts';
import { examineSource } from './source.ts';

const POLL_OPTIONS = { timeoutMs: 120_000, everyMs: 100 };

const CREATE_RESTORE_POINT = 'SELECT pg_catalog.pg_walfile_name(pg_catalog.pg_create_restore_point($1)) AS segment';
/**
 * Returns rows while any WAL segment up to $1 is not archived. PostgreSQL keeps a file `SEGMENT.ready` until the
 * archiver has copied the segment.
 */
const UNARCHIVED_SEGMENTS = `SELECT FROM pg_catalog.pg_ls_archive_statusdir()
  WHERE name LIKE '%.ready' AND pg_catalog.left(name, 24) COLLATE "C" <= $1`;

/**
 * Creates a restore point in this node's WAL, and waits until it is archived. The point's name includes the newest
 * committed log index. That index identifies the same data on all nodes, so writes need not be paused.
 */
export async function createRestorePoint(config: Config, name: string, dryRun: boolean, print: Print): Promise<void> {
  const { node } = config;
  const { leader, log } = await askOwnStatus(config);
  if (leader === null) throw new Error(`node ${node} has no leader, so it may lack the newest commits`);
  await untilCommitted(config, log.committed);
  const { committed: index, archives } = await examineSource(config);
  if (!archives) throw new Error(`a restore point needs a WAL archive, and archive_mode is off on node ${node}`);
  if (dryRun) {
    print(`would name entry ${index} "${name}"`);
    return;
  }
  // With `commit.order: relaxed`, entries before `index` may still be committing, so wait for them.
  await untilCommitted(config, index);
  await inDatabase(config, config.postgres.database, async (client) => {
    const [{ segment }] = (await client.ask<{ segment: string }>(CREATE_RESTORE_POINT, [pointLabel(name, index)])).rows;
    await client.ask('SELECT pg_catalog.pg_switch_wal()');
    const isArchived = async (): Promise<boolean> => (await client.ask(UNARCHIVED_SEGMENTS, [segment])).rowCount === 0;
    await poll(`archive_command of node ${node} copies WAL segment ${segment}`, isArchived, POLL_OPTIONS);
  });
  print(`restore point "${name}" is entry ${index} on all nodes, and is in the WAL archive of node ${node}`);
}

async function untilCommitted(config: Config, index: number): Promise<void> {
  const isCommitted = async (): Promise<boolean> => {
    const { nodes, followers = [] } = await askOwnStatus(config);
    return [...nodes, ...followers].some(({ id, committed }) => id === config.node && (committed ?? -1) >= index);
  };
  await poll(`node ${config.node} commits entry ${index}`, isCommitted, POLL_OPTIONS);
}
