import { DUE } from './changes.ts';
import type { Config } from './schema.ts';

export interface ShownSetting {
  readonly name: string;
  readonly value: string;
  /** When a change in the file takes effect. */
  readonly change: (typeof DUE)[string];
}

/** Secrets, and where files, servers and other nodes are: whoever may connect can read the others. */
const HIDDEN = [
  /^(cluster\.secret|data_dir|nodes|referee|postgres|access)\b/,
  /_file|host|port|endpoint|directory|reclone\.(start|stop|tablespaces)/,
];

/** What the proxy runs with, by the names in its file. Durations are milliseconds, sizes bytes. */
export function shownSettings(config: Config): readonly ShownSetting[] {
  return Object.entries(DUE)
    .filter(([name]) => !HIDDEN.some((pattern) => pattern.test(name)))
    .flatMap(([name, change]) => {
      const value = valueOf(config, name);
      return value === undefined
        ? []
        : [{ name, value: typeof value === 'string' ? value : JSON.stringify(value), change }];
    });
}

function valueOf(config: Config, name: string): unknown {
  let value: unknown = config;
  for (const part of name.split('.')) {
    const key = part.replaceAll(/_([a-z])/g, (_, letter: string) => letter.toUpperCase());
    value = (value as Readonly<Record<string, unknown>> | undefined)?.[key];
  }
  return value;
}
