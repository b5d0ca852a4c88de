import { closeSync, fsyncSync, openSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { z } from 'zod';
import type { Logger } from '../runtime/log.ts';
import { count, readStateFile } from '../runtime/state-file.ts';

/** A transaction that wrote to PostgreSQL without going through the proxy. */
export interface Bypass {
  readonly database: string;
  readonly xid: number;
  readonly tables: readonly string[];
  readonly at: string;
}

/** A range of WAL that was removed before the proxy could scan it for bypassing writes to `database`. */
export interface UnscannedWal {
  readonly database: string;
  /** The LSN at which the unscanned WAL begins, or null if unknown. */
  readonly from: string | null;
  readonly at: string;
}

export interface Bypasses {
  readonly count: number;
  readonly last: Bypass | null;
  /** The first range of unscanned WAL of each database. */
  readonly unseen: readonly UnscannedWal[];
}

const NONE: Bypasses = { count: 0, last: null, unseen: [] };

const FILE = 'bypasses.json';
/** Milliseconds before an increased count is written to disk. */
const SAVE_AFTER = 1000;

/**
 * Tracks the writes that have bypassed the proxy since this node's last reclone. Also tracks WAL that was lost before
 * it could be scanned for such writes. The state is stored in `data_dir`, because a restart does not undo the writes.
 *
 * The first bypass is saved before the replication slot advances past it. A failed save is retried every second. The
 * count is approximate: the file may lag by a second, and a bypass that is decoded again after a crash counts twice.
 */
export class BypassRecord {
  readonly #path: string;
  readonly #log: Logger;
  #current: Bypasses;
  #saving: NodeJS.Timeout | undefined;

  constructor(directory: string, log: Logger) {
    this.#path = join(directory, FILE);
    this.#log = log;
    this.#current = readBypasses(directory);
  }

  get current(): Bypasses {
    return this.#current;
  }

  /** Whether it is certain that no write has bypassed the proxy. */
  get isEmpty(): boolean {
    return this.#current.count === 0 && this.#current.unseen.length === 0;
  }

  add(last: Bypass): void {
    const isFirst = this.#current.count === 0;
    this.#current = { ...this.#current, count: this.#current.count + 1, last };
    if (isFirst) this.#save();
    else this.#saveLater();
  }

  /** Durably records unscanned WAL. Throws if the file cannot be written. */
  addUnseen(unseen: UnscannedWal): void {
    if (this.#current.unseen.some(({ database }) => database === unseen.database)) return;
    const current = { ...this.#current, unseen: [...this.#current.unseen, unseen] };
    replaceFile(this.#path, JSON.stringify(current));
    this.#current = current;
  }

  #saveLater(): void {
    this.#saving ??= setTimeout(() => this.#save(), SAVE_AFTER).unref();
  }

  #save(): void {
    this.#saving = undefined;
    try {
      replaceFile(this.#path, JSON.stringify(this.#current));
    } catch (error) {
      this.#log.error({ err: error }, `could not record in ${this.#path} that writes bypassed the proxy`);
      this.#saveLater();
    }
  }

  stop(): void {
    if (this.#saving === undefined) return;
    clearTimeout(this.#saving);
    this.#save();
    clearTimeout(this.#saving);
  }
}

export const readBypasses = (directory: string): Bypasses => readStateFile(join(directory, FILE), FILE_SCHEMA) ?? NONE;

/** Deletes the file of recorded bypasses, after this node's data has been replaced by a copy of another node's. */
export function forgetBypasses(directory: string): void {
  rmSync(join(directory, FILE), { force: true });
}

/** Replaces a damaged file of recorded bypasses with the record that any write may have bypassed the proxy. */
export function assumeBypasses(directory: string, database: string): void {
  const unseen: UnscannedWal[] = [{ database, from: null, at: new Date().toISOString() }];
  replaceFile(join(directory, FILE), JSON.stringify({ ...NONE, unseen }));
}

export function replaceFile(path: string, text: string): void {
  const file = openSync(`${path}.new`, 'w', 0o600);
  try {
    writeFileSync(file, `${text}\n`);
    fsyncSync(file);
  } finally {
    closeSync(file);
  }
  renameSync(`${path}.new`, path);
  const directory = openSync(join(path, '..'), 'r');
  try {
    fsyncSync(directory);
  } finally {
    closeSync(directory);
  }
}

const FILE_SCHEMA = z.looseObject({
  count,
  last: z.looseObject({ database: z.string(), xid: count, tables: z.array(z.string()), at: z.string() }).nullable(),
  // Files written by the first version lack this field.
  unseen: z.array(z.looseObject({ database: z.string(), from: z.string().nullable(), at: z.string() })).default([]),
});
