import type { Config } from './schema.ts';

type Group = Record<string, unknown>;

/** Returns the object and the key of the setting that has the full name `name` in the file. A group may be absent. */
export function placeOf(config: Config, name: string): [Group | undefined, string] {
  const keys = name.replaceAll(/_([a-z])/g, (_, letter: string) => letter.toUpperCase()).split('.');
  const key = keys.pop()!;
  return [keys.reduce<Group | undefined>((group, one) => group?.[one] as Group | undefined, config), key];
}

/** Returns the running value of the setting that has the full name `name` in the file. */
export function settingValue(config: Config, name: string): unknown {
  const [group, key] = placeOf(config, name);
  return group?.[key];
}
