/**
 * How long a client waits for its commit. With `on`, the transaction is decided, prepared on every member and committed
 * locally. With `remote_apply`, it is committed on every member.
 */
export type CommitLevel = 'on' | 'remote_apply';

/** Returns the level for a value of `synchronous_commit`. PostgreSQL's default value, `on`, maps to `defaultLevel`. */
export function commitLevel(setting: string | null | undefined, defaultLevel: CommitLevel): CommitLevel {
  if (setting === 'on') return defaultLevel;
  return setting === 'remote_apply' ? setting : 'on';
}
