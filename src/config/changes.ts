import type { NodeId } from '../runtime/ids.ts';
import { ClusterSettings } from './cluster-settings.ts';
import { PASSWORDS } from './own-passwords.ts';
import { allNodes, splitNodes, type Config, type NodeConfig } from './schema.ts';
import { SETTING_KINDS, type TakesEffect } from './setting-kinds.ts';
import { settingValue } from './setting-values.ts';

/** When a change of each setting takes effect. */
export const TAKES_EFFECT: Readonly<Record<string, TakesEffect>> = Object.fromEntries(
  Object.entries(SETTING_KINDS).map(([name, [, due]]) => [name, due]),
);

/** One difference between the running configuration and the configuration file. */
export interface Change {
  /** The setting's name as written in the file, with nodes indexed by their ID: `nodes[2].client.port`. */
  readonly setting: string;
  readonly due: TakesEffect;
  /** The new value, unless the change adds or removes a node. */
  readonly value?: unknown;
  /** Writes the new value into the running configuration. */
  readonly apply: () => void;
  /**
   * The voter that this change adds to `nodes`. Although `due` is `restart`, cluster/core/node-list.ts may be able to
   * add the node to the running proxy.
   */
  readonly adds?: NodeId;
  /** The voter that this change removes from `nodes`, possibly without a restart. */
  readonly removes?: NodeId;
}

/** Returns the settings in which `next` differs from `running`, sorted by name. */
export function changesBetween(running: Config, next: Config): Change[] {
  const cluster = ClusterSettings.of(running);
  return [
    ...[...differences(running, next, '')].filter(({ setting }) => !cluster.managed.includes(setting)),
    ...clusterDifferences(cluster, next),
    ...passwordFileDifference(running, next),
  ].sort((a, b) => (a.setting < b.setting ? -1 : 1));
}

/** Compares `next` with the former file, because the running values of these settings can come from the log. */
function* clusterDifferences(cluster: ClusterSettings, next: Config): Generator<Change> {
  for (const setting of cluster.managed) {
    const value = settingValue(next, setting);
    if (JSON.stringify(value) !== JSON.stringify(cluster.fileValue(setting)))
      yield { setting, due: takesEffectOf(setting), value, apply: () => cluster.setFileValue(setting, value) };
  }
}

type Group = Record<string, unknown>;

function* differences(running: Group | Config, next: Group | Config, name: string): Generator<Change> {
  const [holder, fresh] = [running as Group, next as Group];
  for (const key of new Set([...Object.keys(holder), ...Object.keys(fresh)])) {
    const [before, after] = [holder[key], fresh[key]];
    const setting = `${name}${name === '' ? '' : '.'}${nameInFile(name, key)}`;
    if (isGroup(before) && isGroup(after)) yield* differences(before, after, setting);
    else if (setting === 'nodes') yield* nodeDifferences(running as Config, next as Config);
    else if (setting !== 'followers' && JSON.stringify(before) !== JSON.stringify(after))
      yield { setting, due: takesEffectOf(setting), value: after, apply: () => (holder[key] = after) };
  }
}

/** Compares the paths in `postgres.password_file`. A change of the file's contents counts as `postgres.password`. */
function* passwordFileDifference(running: Config, next: Config): Generator<Change> {
  const [passwords, file] = [running.postgres[PASSWORDS], next.postgres[PASSWORDS]?.file];
  if (passwords !== undefined && passwords.file !== file)
    yield { setting: 'postgres.password_file', due: 'reload', apply: () => (passwords.file = file) };
}

/** Compares the two `nodes` lists. Entries are matched by node ID, so their order does not matter. */
function* nodeDifferences(running: Config, next: Config): Generator<Change> {
  for (const id of new Set([...allNodes(next), ...allNodes(running)].map((entry) => entry.id))) {
    const [before, after] = [running, next].map((config) => allNodes(config).find((entry) => entry.id === id));
    if (before === undefined || before.follower !== after?.follower) yield roleChange(running, id, before, after);
    else
      for (const change of differences(before, after, `nodes[${id}]`)) {
        // Other nodes' client addresses are only displayed, so they can be reloaded. This node's address needs a
        // restart: it is stored in PostgreSQL at startup, for the hint in the write guard's error.
        const isOnlyShown = id !== running.node && change.setting.startsWith(`nodes[${id}].client`);
        yield isOnlyShown ? { ...change, due: 'reload' } : change;
      }
  }
}

/** Describes a node that is added or removed, or that becomes a follower or ceases to be one. */
function roleChange(running: Config, id: NodeId, before?: NodeConfig, after?: NodeConfig): Change {
  const setting = before === undefined || after === undefined ? `nodes[${id}]` : `nodes[${id}].follower`;
  const apply = (): void => {
    const others = allNodes(running).filter((entry) => entry.id !== id);
    Object.assign(running, splitNodes(after === undefined ? others : [...others, after]));
  };
  if (id === running.node && after !== undefined) return { setting, due: 'restart', apply };
  if (after?.follower === false) return { setting, due: 'restart', apply, adds: id };
  return before?.follower === false
    ? { setting, due: 'restart', apply, removes: id }
    : { setting, due: 'reload', apply };
}

const isGroup = (value: unknown): value is Group =>
  typeof value === 'object' && value !== null && !Array.isArray(value);

/**
 * Converts a key of `Config` to its name in the file. The referee's `password` is not a setting: the loader reads it
 * from `password_file`.
 */
function nameInFile(group: string, key: string): string {
  if (group === 'referee' && key === 'password') return 'password_file';
  return key.replaceAll(/[A-Z]/g, (letter) => `_${letter.toLowerCase()}`);
}

/**
 * Returns when a change of the setting takes effect. If `setting` names a section of the file, such as `listen.tls`,
 * the result is `reload` only if every setting in that section can be reloaded.
 */
function takesEffectOf(setting: string): TakesEffect {
  const name = setting.replaceAll(/\[\d+\]/g, '[]');
  const settings = Object.keys(TAKES_EFFECT).filter(
    (one) => one === name || one.startsWith(`${name}.`) || one.startsWith(`${name}[`),
  );
  return settings.length > 0 && settings.every((one) => TAKES_EFFECT[one] === 'reload') ? 'reload' : 'restart';
}
