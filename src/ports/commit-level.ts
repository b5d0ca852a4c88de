/**
 * How long a client waits for its commit:
 *
 * - `on`: until the transaction is prepared on every member, decided, and committed on this node.
 * - `remote_apply`: until it is committed on every member.
 */
export type CommitLevel = 'on' | 'remote_apply';

/** Returns the level for a value of `synchronous_commit`. PostgreSQL's default value, `on`, maps to `defaultLevel`. */
export function commitLevel(setting: string | null | undefined, defaultLevel: CommitLevel): CommitLevel {
  if (setting === 'on') return defaultLevel;
  return setting === 'remote_apply' ? setting : 'on';
}
