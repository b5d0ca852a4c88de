/** `on`: decided, prepared everywhere, committed here. `remote_apply`: committed on every member. */
export type CommitLevel = 'on' | 'remote_apply';
