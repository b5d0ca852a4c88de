/** `on`: decided, prepared everywhere, committed here. `remote_apply`: committed on every member. */
export type CommitLevel = 'on' | 'remote_apply';

/** The level for a value of `synchronous_commit`. `usual` is that of PostgreSQL's default, `on`. */
export function commitLevel(setting: string | null | undefined, usual: CommitLevel): CommitLevel {
  if (setting === 'on') return usual;
  return setting === 'remote_apply' ? setting : 'on';
}
