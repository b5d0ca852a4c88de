import type { ControlClient } from '../../postgres/control-client.ts';
import { belongsToMachine, isCustom, readServerSettings, type ServerSettings } from '../../postgres/server-settings.ts';
import { PgError } from '../../runtime/errors.ts';
import type { NodeId } from '../../runtime/ids.ts';
import { literal, quote } from '../../runtime/sql-text.ts';
import type { SettingChange } from '../../sql/jobs/jobs.ts';
import { readMachine } from './machine.ts';
import { newObstacles, Values, type Machine, type Needs, type Obstacle } from './obstacles.ts';

export const NOT_ALLOWED = new PgError('0A000', 'ALTER SYSTEM is not allowed in this environment');

/** The settings whose elements PostgreSQL quotes. It accepts any list for them. */
const QUOTED_LIST = /^(?:search_path|temp_tablespaces|\w+_libraries)$/;

/** A server does not start with lower limits than its slots and origins need, whoever has created them. */
const IN_USE = `SELECT (SELECT count(*) FROM pg_replication_slots)::int AS slots,
  (SELECT count(*) FROM pg_replication_origin_status)::int AS origins`;

/** Returns the text that ALTER SYSTEM writes to the file, apart from quotes that make no difference. */
const flatten = (name: string, values: readonly string[]): string =>
  values.map((value) => (QUOTED_LIST.test(name) && !/^\w+$/.test(value) ? quote(value) : value)).join(', ');

/** The row of multimaster.stored_setting that has the former value while another is being validated. */
const UNDO = `' undo'`;
const RECORD_UNDO = `INSERT INTO multimaster.stored_setting
VALUES (${UNDO}, $1::jsonb || jsonb_build_object('at', clock_timestamp()), $2)
ON CONFLICT (name) DO UPDATE SET change = excluded.change, node = excluded.node`;
const READ_UNDO = `SELECT change FROM multimaster.stored_setting WHERE name = ${UNDO} AND node = $1`;
const FORGET_UNDO = `DELETE FROM multimaster.stored_setting WHERE name = ${UNDO}`;
/** A server that has read its files during a check may be running with the value that was only to be validated. */
const RELOAD_IF_READ = `SELECT pg_reload_conf() WHERE pg_conf_load_time() >= ($1::jsonb ->> 'at')::timestamptz`;

async function alterSystem(client: ControlClient, { name, values }: SettingChange): Promise<void> {
  // Before PostgreSQL 17, ALTER SYSTEM accepts a custom setting only if the session has a value for it.
  if (isCustom(name))
    await client.ask(`SELECT set_config($1, '', true) WHERE current_setting($1, true) IS NULL`, [name]);
  const target = name.split('.').map(quote).join('.');
  await client.ask(
    values === null ? `ALTER SYSTEM RESET ${target}` : `ALTER SYSTEM SET ${target} = ${values.map(literal).join()}`,
  );
}

/** Restores the value that `SettingsFile.check` has replaced, also after a crash. Returns whether there was one. */
export async function undoCheck(client: ControlClient, self: NodeId): Promise<boolean> {
  const row = (await client.ask<{ change: string }>(READ_UNDO, [self])).rows.at(0);
  if (row === undefined) return false;
  await alterSystem(client, JSON.parse(row.change) as SettingChange);
  await client.ask(RELOAD_IF_READ, [row.change]);
  await client.ask(FORGET_UNDO);
  return true;
}

/** The local server's postgresql.auto.conf, for one task on one connection. */
export class SettingsFile {
  readonly #client: ControlClient;
  readonly #settings: ServerSettings;
  readonly #needs: Needs;
  readonly #machine: Machine;
  #stored: ReadonlyMap<string, string>;

  private constructor(client: ControlClient, settings: ServerSettings, needs: Needs, machine: Machine) {
    this.#client = client;
    this.#settings = settings;
    this.#needs = needs;
    this.#machine = machine;
    this.#stored = settings.stored;
  }

  static async open(client: ControlClient, needs: Needs): Promise<SettingsFile> {
    const [{ slots, origins }] = (await client.ask<{ slots: number; origins: number }>(IN_USE)).rows;
    const all = {
      ...needs,
      replicationSlots: Math.max(needs.replicationSlots, slots),
      replicationOrigins: Math.max(needs.replicationOrigins, origins),
    };
    return new SettingsFile(client, await readServerSettings(client), all, await readMachine(client));
  }

  /** Throws if `store` would, and leaves the file's values as they were. */
  async check(change: SettingChange, self: NodeId): Promise<void> {
    const { name, values } = change;
    await this.#refuseObstacles(change);
    const former = this.#stored.get(name);
    const isCertain = QUOTED_LIST.test(name) ? this.#settings.known.has(name) : values === null && former !== undefined;
    if (isCertain) return;
    // PostgreSQL can validate most values only by storing them.
    if (values === null) return alterSystem(this.#client, change);
    const undo: SettingChange = { name, values: former === undefined ? null : [former] };
    await this.#client.ask(RECORD_UNDO, [JSON.stringify(undo), self]);
    try {
      await alterSystem(this.#client, change);
    } catch (error) {
      // After a lost connection this fails too, and the record stays.
      await this.#client.ask(FORGET_UNDO);
      throw error;
    }
    await undoCheck(this.#client, self);
  }

  async store(change: SettingChange): Promise<void> {
    if (change.values === null && this.#settings.isComplete && !this.#stored.has(change.name)) return;
    await this.#refuseObstacles(change);
    await alterSystem(this.#client, change);
    this.#stored = this.#after(this.#stored, change);
  }

  /** Divides the stored settings into those that RESET ALL removes, and those that this node must keep. */
  async planReset(): Promise<{ removed: string[]; kept: string[] }> {
    this.#requireWritable();
    const plan = { removed: [] as string[], kept: [] as string[] };
    let stored = this.#stored;
    for (const name of this.#stored.keys()) {
      const without = this.#after(stored, { name, values: null });
      const isKept = belongsToMachine(name) || (await this.#obstaclesBetween(stored, without)).length > 0;
      (isKept ? plan.kept : plan.removed).push(name);
      if (!isKept) stored = without;
    }
    return plan;
  }

  /** Returns what the next start would break. A direct connection or an editor can have stored any value. */
  async restartObstacles(): Promise<Obstacle[]> {
    const next = Values.atStart(this.#settings, this.#stored);
    return await newObstacles(Values.running(this.#settings), next, this.#needs, this.#machine);
  }

  #after(stored: ReadonlyMap<string, string>, { name, values }: SettingChange): ReadonlyMap<string, string> {
    const after = new Map(stored);
    if (values === null) after.delete(name);
    else after.set(name, flatten(name, values));
    return after;
  }

  #obstaclesBetween(before: ReadonlyMap<string, string>, after: ReadonlyMap<string, string>): Promise<Obstacle[]> {
    const settings = this.#settings;
    return newObstacles(Values.atStart(settings, before), Values.atStart(settings, after), this.#needs, this.#machine);
  }

  #requireWritable(): void {
    const { known, isComplete, errors } = this.#settings;
    if (known.get('allow_alter_system')?.resetValue === 'off') throw NOT_ALLOWED;
    if (isComplete) return;
    throw new PgError('F0000', 'could not read the configuration files', {
      detail: `PostgreSQL reports: ${errors.join('; ')}.`,
      hint: 'Correct the file first.',
    });
  }

  async #refuseObstacles(change: SettingChange): Promise<void> {
    this.#requireWritable();
    const { name, values } = change;
    const obstacle = (await this.#obstaclesBetween(this.#stored, this.#after(this.#stored, change))).at(0);
    if (obstacle === undefined) return;
    const message =
      values === null
        ? `cannot reset parameter "${name}"`
        : `invalid value for parameter "${name}": "${values.join(', ')}"`;
    throw new PgError('22023', message, obstacle);
  }
}
