import type { z } from 'zod';
import type { AccessRule, Config } from './schema.ts';
import { settingValue } from './setting-values.ts';
import { settingSchemas } from './shape.ts';

/** Settings by their full names, such as `reads.level`, with values as they are written in the file. */
export type CopiedSettings = Readonly<Record<string, unknown>>;

/**
 * The settings that a new node copies from a member, in addition to those in its invitation. They decide who can
 * connect and how the cluster behaves. Paths, commands, and settings that depend on the machine's size are not copied.
 */
const COPIED = [
  /^(heartbeat|election|member|commit|reads|comparison|lease|conflicts|retention|keepalive)\./,
  /^(listen\.proxy_protocol_from|type_oids|sequences\.(ordered|strict)|raft\.retain_entries)$/,
  /^session\.stored_transaction_ids$/,
  /^session\.(max_connections_per_user|max_input|retry_buffer|statement_retries|startup_timeout|unlisted_clients)$/,
];
const UNITS = { h: 3_600_000, min: 60_000, s: 1000, ms: 1, GB: 2 ** 30, MB: 2 ** 20, kB: 1024, B: 1 };

const copiedSchemas = (): [string, z.ZodType][] =>
  settingSchemas().filter(([name]) => COPIED.some((pattern) => pattern.test(name)));

/** Whether this version copies the setting. A newer member may send others. */
export const isCopied = (name: string): boolean => name === 'access' || copiedSchemas().some(([one]) => one === name);

/** Returns the settings for a new node, omitting those that have their default value. */
export function copiedSettings(config: Config): CopiedSettings {
  const settings: Record<string, unknown> = {};
  for (const [name, schema] of copiedSchemas()) {
    const value = settingValue(config, name);
    if (value !== schema.parse(undefined)) settings[name] = typeof value === 'number' ? withUnit(value, schema) : value;
  }
  if (config.access !== undefined) settings['access'] = config.access.map(ruleInFile);
  return settings;
}

/** Writes a duration or a size with the largest unit that divides it. Any other number is returned unchanged. */
const withUnit = (value: number, schema: z.ZodType): string | number =>
  Object.entries(UNITS)
    .filter(([, factor]) => value % factor === 0)
    .map(([unit, factor]) => `${value / factor}${unit}`)
    .find((text) => schema.safeParse(text).success) ?? value;

const ruleInFile = ({ maxConnectionsPerUser, ...rule }: AccessRule): object => ({
  ...rule,
  ...(maxConnectionsPerUser !== undefined && { max_connections_per_user: maxConnectionsPerUser }),
});
