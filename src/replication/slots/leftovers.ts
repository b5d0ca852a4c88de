import { readdirSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { CommitProgress } from '../../commit/core/commit-progress.ts';
import type { LogIndex } from '../../runtime/ids.ts';
import { highestPositions, isInUse, positionsByLanes, toIndex } from '../commit/commit-origins.ts';
import type { ControlClient } from '../../postgres/control-client.ts';

interface Origin {
  readonly name: string;
  readonly position: string | null;
  /** Whether the database of this replication origin has been dropped. */
  readonly unused: boolean;
}

const ORIGINS = `
SELECT o.roname AS name, pg_catalog.pg_replication_origin_progress(o.roname, true)::pg_catalog.text AS position,
  NOT EXISTS (SELECT FROM pg_catalog.pg_database d
    WHERE d.oid::pg_catalog.text = pg_catalog.split_part(o.roname, '_', 3)) AS unused
FROM pg_catalog.pg_replication_origin o WHERE o.roname ~ '^pgmm_(commit|apply|lanes)_[0-9]+_'`;

/** Drops the slots of databases that have left the cluster. Without a reader, they would retain WAL forever. */
export async function dropUnusedSlots(client: ControlClient, names: readonly string[]): Promise<void> {
  await client.ask(
    `SELECT pg_catalog.pg_drop_replication_slot(slot_name) FROM pg_catalog.pg_replication_slots
     WHERE slot_name ~ '^pgmm_(live|history)_[0-9]+$' AND NOT active AND database = ANY ($1)`,
    [names],
  );
}

/** Deletes the state file of each history slot whose database has been dropped. */
export async function removeUnusedStateFiles(client: ControlClient, directory: string): Promise<void> {
  const { rows } = await client.ask<{ oid: string }>('SELECT oid::pg_catalog.text AS oid FROM pg_catalog.pg_database');
  for (const name of readdirSync(directory)) {
    const oid = /^history-(\d+)\.json$/.exec(name)?.[1];
    if (oid !== undefined && !rows.some((row) => row.oid === oid)) rmSync(join(directory, name));
  }
}

/**
 * Drops unused replication origins, because PostgreSQL limits their number. An origin is unused if its database was
 * dropped, or if it was created for a number of committers other than `committers`. It is still kept while:
 *
 * - it records a committed log index that the origins in use have not reached yet, or
 * - its database exists and the history has commits under this origin, because decoding them needs the origin's name.
 */
export async function dropUnusedOrigins(
  client: ControlClient,
  committers: number,
  historyFrom: LogIndex,
): Promise<void> {
  const { rows } = await client.ask<Origin>(ORIGINS);
  const isUsed = ({ name, unused: isDropped }: Origin): boolean => !isDropped && isInUse(name, committers);
  const unused = rows.filter((origin) => !isUsed(origin));
  if (unused.length === 0) return;
  const used = rows.filter(isUsed);
  const positions = positionsByLanes(used.map(({ name, position }) => [name, toIndex(position ?? '0/0')]));
  const { contiguous } = new CommitProgress(highestPositions([positions]));
  const names = unused
    .filter(({ position, unused: isDropped }) => {
      const index = toIndex(position ?? '0/0');
      return index <= contiguous && (isDropped || index <= historyFrom);
    })
    .map(({ name }) => name);
  await client.ask(
    'SELECT pg_catalog.pg_replication_origin_drop(name) FROM pg_catalog.unnest($1::pg_catalog.text[]) name',
    [names],
  );
}
