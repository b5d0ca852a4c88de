import type { LogState } from '../commit/core/log-state.ts';
import type { SettingValues } from '../commit/core/types.ts';
import { decodeCommand, decodeSnapshot } from '../commit/log-codec.ts';
import { ClusterSettings } from '../config/cluster-settings.ts';
import { firstDatabase } from '../config/databases.ts';
import { isWitness, type Config } from '../config/schema.ts';
import type { Restored } from '../consensus/core/types.ts';
import type { Logger } from '../runtime/log.ts';
import type { Supervisor } from './supervisor.ts';

/** Returns the last settings in the log on disk, with the index at which they are known to hold. */
function storedSettings({ entries, snapshot }: Restored): { index: number; values: SettingValues } {
  for (const { index, payload } of entries.toReversed()) {
    const command = decodeCommand(payload);
    if (command?.type === 'settings') return { index, values: command.values };
  }
  return { index: snapshot?.index ?? 0, values: (snapshot && decodeSnapshot(snapshot.state).settings) ?? {} };
}

/** Keeps the running configuration in step with the settings in the decision log. */
export class RecordedSettings {
  readonly #config: Config;
  readonly #log: Logger;
  readonly #restart: Supervisor['restart'];
  /** A starting node reads its log again, and must not return to the values before this index. */
  readonly #storedAt: number;
  #values: SettingValues;

  /** Applies the settings in the log on disk, so it must run before anything reads the configuration. */
  constructor(config: Config, log: Logger, restored: Restored, restart: Supervisor['restart']) {
    this.#config = config;
    this.#log = log;
    this.#restart = restart;
    ({ index: this.#storedAt, values: this.#values } = storedSettings(restored));
    this.#apply();
  }

  /** Returns whether a running value has changed since the last call. */
  follow({ index, settings }: LogState): boolean {
    if (settings === this.#values || index < this.#storedAt) return false;
    const config = this.#config;
    const first = firstDatabase(config);
    this.#values = settings;
    const changed = this.#apply();
    // Sessions may hold local locks, and every part of the proxy has its records in the first database.
    const isTighter = changed.includes('advisory_locks') && config.advisoryLocks === 'cluster';
    if (!isWitness(config) && (isTighter || firstDatabase(config) !== first))
      this.#restart(`the cluster has another value of ${isTighter ? 'advisory_locks' : 'databases'}`);
    return changed.length > 0;
  }

  #apply(): string[] {
    const changed = ClusterSettings.of(this.#config).apply(this.#values);
    if (changed.length > 0)
      this.#log.info({ settings: changed }, `applying the cluster's recorded settings: ${changed.join(', ')}`);
    return changed;
  }
}
