import type { LogCommand } from './types.ts';

/**
 * The highest version of log entries and peer messages that this program can read. All additions of one release share
 * one version. docs/internals/versions.md lists the first Git commit of each version.
 */
export const PROTOCOL_VERSION = 18;

/**
 * The first version that release 0.10 cannot read. Code that exists only for the upgrade from that release names this
 * constant, so that the release after 0.11 can find and delete it.
 */
export const SINCE_0_11 = 18;

/** The version of release 0.10. Proxies with a lower one are refused, so every cluster runs at least this version. */
export const OLDEST_VERSION = 17;

/** The version that a log records before its first UPGRADE entry. */
export const FIRST_VERSION = 1;

/**
 * The version that introduced each kind of log entry, if later than OLDEST_VERSION. `upgrade` is not listed, because it
 * is proposed only when all nodes support the version that it announces.
 */
const SINCE: Readonly<Partial<Record<LogCommand['type'], number>>> = { settings: SINCE_0_11, voters: SINCE_0_11 };

/** Returns the protocol version that the cluster must have reached before this command may be appended. */
export const neededVersion = (command: LogCommand): number => SINCE[command.type] ?? OLDEST_VERSION;

/** Whether a program of this version can read an entry. */
export const canRead = (version: number, command: LogCommand): boolean =>
  (command.type === 'upgrade' ? command.version : neededVersion(command)) <= version;
