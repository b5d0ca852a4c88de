import { join } from 'node:path';
import type { LogSnapshot } from '../commit/core/log-state.ts';
import type { LogEntry } from '../commit/core/types.ts';
import { decodeCommand, decodeSnapshot } from '../commit/log-codec.ts';
import type { Restored } from '../consensus/core/types.ts';
import { nodeDisk } from '../consensus/disk.ts';
import { recover } from '../consensus/log-recovery.ts';
import { readSnapshot } from '../consensus/snapshot-file.ts';
import { logIndex, type LogIndex } from '../runtime/ids.ts';

export interface StoredLog {
  readonly snapshot: LogSnapshot | undefined;
  /** The entries after the snapshot. The last ones may not be decided. */
  readonly entries: readonly LogEntry[];
  /** The same log, not decoded. */
  readonly restored: Restored;
  readonly lastIndex: LogIndex;
  readonly lastCommit: LogIndex;
}

/** Reads the decision log in `data_dir` without changing it. Throws if the log is missing or damaged. */
export async function readStoredLog(dataDir: string): Promise<StoredLog> {
  const directory = join(dataDir, 'raft');
  const file = await readSnapshot(nodeDisk, directory);
  const { hardState, entries: stored } = await recover(nodeDisk, directory, file);
  const entries = stored.map(({ index, payload }) => ({ index, command: decodeCommand(payload) }));
  const snapshot = file === null ? undefined : decodeSnapshot(file.state);
  const commit = entries.findLast(({ command }) => command?.type === 'commit');
  return {
    snapshot,
    entries,
    restored: { hardState, snapshot: file, entries: stored },
    lastIndex: entries.at(-1)?.index ?? file?.index ?? logIndex(0),
    lastCommit: commit?.index ?? snapshot?.lastCommit ?? logIndex(0),
  };
}
