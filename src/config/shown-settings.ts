import { TAKES_EFFECT } from './changes.ts';
import type { Config } from './schema.ts';
import { settingValue } from './setting-values.ts';

export interface ShownSetting {
  readonly name: string;
  readonly value: string;
  /** When a change in the file takes effect. */
  readonly change: (typeof TAKES_EFFECT)[string];
}

/**
 * The settings that are not shown: secrets, and the locations of files, servers and other nodes. Any role that can
 * connect can read the remaining settings.
 */
const HIDDEN = [
  /^(cluster\.secret|data_dir|nodes|referee|postgres|access|listen\.proxy_protocol_from)\b/,
  /_file|host|port|endpoint|directory|reclone\.(start|stop|tablespaces)/,
];

/**
 * Returns the running values of the settings that clients may see, under their names in the file. Durations are in
 * milliseconds, and sizes in bytes.
 */
export function shownSettings(config: Config): readonly ShownSetting[] {
  return Object.entries(TAKES_EFFECT)
    .filter(([name]) => !HIDDEN.some((pattern) => pattern.test(name)))
    .flatMap(([name, change]) => {
      const value = settingValue(config, name);
      return value === undefined
        ? []
        : [{ name, value: typeof value === 'string' ? value : JSON.stringify(value), change }];
    });
}
