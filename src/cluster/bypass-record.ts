import { closeSync, fsyncSync, openSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import * as z from 'zod';
import { UNKNOWN_OID } from '../replication/decode/undecodable.ts';
import { formatLsn, type Lsn } from '../runtime/ids.ts';
import type { Logger } from '../runtime/log.ts';
import { count, readStateFile } from '../runtime/state-file.ts';
import { BYPASSED_TABLE, isProven, PROOF, withTable, type BypassedTable, type Proof } from './bypassed-tables.ts';

/** A transaction that wrote to PostgreSQL without going through the proxy. */
export interface Bypass {
  readonly database: string;
  readonly xid: number;
  readonly tables: readonly string[];
  readonly at: string;
}

/** The key of a bypass's database, the OID of each of its tables, and the end of its commit record. */
export interface BypassLocation {
  readonly key: string;
  readonly oids: readonly number[];
  readonly end: Lsn;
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

/** The content of the file. */
interface State extends Bypasses {
  /** The tables that may still differ, in the order of their last bypass. */
  readonly tables: readonly BypassedTable[];
  /** The last proof for each repaired table. A bypass can be decoded after its repair, and again after a restart. */
  readonly proofs: readonly Proof[];
}

const NONE: State = { count: 0, last: null, unseen: [], tables: [], proofs: [] };

const FILE = 'bypasses.json';
/** Milliseconds before an increased count is written to disk. */
const SAVE_AFTER = 1000;

/**
 * Tracks the writes that have bypassed the proxy until a repair or reclone. Also tracks WAL that was lost before it
 * could be scanned for such writes. The state is stored in `data_dir`, because a restart does not undo the writes.
 *
 * A table's first bypass is saved before the replication slot advances past it. A failed save is retried every second.
 * The count is approximate: the file may lag by a second, and a bypass that is decoded again counts twice.
 */
export class BypassRecord {
  readonly #path: string;
  readonly #log: Logger;
  #current: State;
  /** The XIDs of the repairs that have not been decoded yet. */
  readonly #repairs = new Set<number>();
  #saving: NodeJS.Timeout | undefined;

  constructor(directory: string, log: Logger) {
    this.#path = join(directory, FILE);
    this.#log = log;
    this.#current = readState(directory);
  }

  get current(): Bypasses {
    const { count, last, unseen } = this.#current;
    return { count, last, unseen };
  }

  /** The tables that may still differ because of a bypass. */
  get tables(): readonly BypassedTable[] {
    return this.#current.tables;
  }

  /** Whether it is certain that no write has bypassed the proxy. */
  get isEmpty(): boolean {
    return this.#current.count === 0 && this.#current.unseen.length === 0;
  }

  /**
   * Records a bypass. Returns false if it should not be reported as a new accident, because it is already repaired, or
   * is itself a repair.
   */
  add(bypass: Bypass, location?: BypassLocation): boolean {
    const { database, xid, at } = bypass;
    const before = this.#current;
    const isRepair = this.#repairs.delete(xid);
    // A bypass without an LSN may be later than any existing proof.
    const proofs = location === undefined ? [] : before.proofs;
    const [key, lsn] = location === undefined ? [null, null] : [location.key, formatLsn(location.end)];
    const added = bypass.tables
      .map((table, n) => ({ key, oid: location?.oids[n] ?? UNKNOWN_OID, database, table, xid, at, lsn }))
      .filter((one) => !isProven(one, proofs));
    if (added.length === 0) return false;
    const tables = added.reduce(withTable, before.tables);
    const last = { ...bypass, tables: added.map(({ table }) => table) };
    this.#current = { ...before, count: before.count + 1, last, tables, proofs };
    if (tables.length > before.tables.length) this.#save();
    else this.#saveLater();
    return !isRepair;
  }

  /** Announces the transaction of a repair. It writes on one node only, so it counts as a bypass until `clear`. */
  expectRepair(xid: number): void {
    this.#repairs.add(xid);
  }

  /**
   * Durably removes the bypasses and the unscanned WAL that the proofs cover. `known` is the unscanned WAL that was
   * recorded before their snapshot. `keys` lists all current databases. Unscanned WAL, and a bypass in an unknown or
   * dropped database, need a proof for all tables of each. Returns the databases for which such a proof is missing.
   */
  clear(added: readonly Proof[], known: readonly UnscannedWal[], keys: readonly string[]): string[] {
    const before = this.#current;
    if (before.unseen.some((one) => !known.includes(one)))
      throw new Error('WAL was lost during the comparison: run the command again');
    const isReplaced = (old: Proof): boolean => added.some(({ key, oid }) => key === old.key && oid === old.oid);
    const proofs = [...before.proofs.filter((old) => !isReplaced(old)), ...added];
    const isLocated = ({ key }: BypassedTable): boolean => key !== null && keys.includes(key);
    const unproven = (one: BypassedTable): string[] =>
      keys.filter((key) => !isProven({ ...one, key, oid: UNKNOWN_OID }, proofs));
    const tables = before.tables.filter((one) => (isLocated(one) ? !isProven(one, proofs) : unproven(one).length > 0));
    const uncompared = keys.filter((key) => !proofs.some((one) => one.key === key && one.oid === null));
    const unseen = uncompared.length > 0 ? before.unseen : [];
    const last = lastOf(tables, before.last);
    const current = { count: last === null ? 0 : before.count, last, unseen, tables, proofs };
    writeState(this.#path, current);
    this.#current = current;
    const missing = tables.filter((one) => !isLocated(one)).flatMap(unproven);
    return [...new Set([...missing, ...(unseen.length > 0 ? uncompared : [])])];
  }

  /** Durably records unscanned WAL. Throws if the file cannot be written. */
  addUnseen(unseen: UnscannedWal): void {
    if (this.#current.unseen.some(({ database }) => database === unseen.database)) return;
    // An earlier proof says nothing about the writes in this WAL.
    const current = { ...this.#current, unseen: [...this.#current.unseen, unseen], proofs: [] };
    writeState(this.#path, current);
    this.#current = current;
  }

  #saveLater(): void {
    this.#saving ??= setTimeout(() => this.#save(), SAVE_AFTER).unref();
  }

  #save(): void {
    this.#saving = undefined;
    try {
      writeState(this.#path, this.#current);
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

/** Reads the summary. This needs no lock on `data_dir`, so the file may not have been migrated yet. */
export const readBypasses = (directory: string): Bypasses =>
  readStateFile(join(directory, FILE), FILE_SCHEMA.partial({ listed: true })) ?? NONE;

/** Describes the latest of the remaining bypasses, so that the status names no repaired table. */
function lastOf(tables: readonly BypassedTable[], before: Bypass | null): Bypass | null {
  const latest = tables.at(-1);
  if (latest === undefined || before === null) return null;
  const { database, xid, at } = latest;
  const names = tables.filter((one) => one.database === database && one.xid === xid).map(({ table }) => table);
  return { database: database ?? before.database, xid, tables: names, at };
}

function readState(directory: string): State {
  const file = readStateFile(join(directory, FILE), FILE_SCHEMA);
  return file === undefined ? NONE : { ...file.listed, count: file.count, last: file.last, unseen: file.unseen };
}

function writeState(path: string, { tables, proofs, ...bypasses }: State): void {
  replaceFile(path, JSON.stringify({ ...bypasses, listed: { count: bypasses.count, tables, proofs } }));
}

/** Whether data that has committed the log up to `committed` may predate a repair. Catch-up does not repeat repairs. */
export const mayLackRepair = (directory: string, committed: number): boolean =>
  readState(directory).proofs.some(({ index }) => committed <= index);

/** Discards all recorded LSNs, because an adopted server may be an older copy, which would use them again. */
export function forgetRepairs(directory: string): void {
  const state = readState(directory);
  if (state.tables.length + state.proofs.length === 0) return;
  const tables = state.tables.map((one) => ({ ...one, lsn: null }));
  writeState(join(directory, FILE), { ...state, tables, proofs: [] });
}

/** Deletes the file of recorded bypasses, after this node's data has been replaced by a copy of another node's. */
export function forgetBypasses(directory: string): void {
  rmSync(join(directory, FILE), { force: true });
}

/** Replaces the file of recorded bypasses with the record that any write may have bypassed the proxy. */
export function assumeBypasses(directory: string, database: string): void {
  const unseen: UnscannedWal[] = [{ database, from: null, at: new Date().toISOString() }];
  writeState(join(directory, FILE), { ...NONE, unseen });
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
  unseen: z.array(z.looseObject({ database: z.string(), from: z.string().nullable(), at: z.string() })),
  listed: z.object({ count, tables: z.array(BYPASSED_TABLE), proofs: z.array(PROOF) }),
});
