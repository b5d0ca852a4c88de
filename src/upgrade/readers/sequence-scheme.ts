// A schema statement in the WAL says how its origin has divided new sequences among the nodes. The replay must do the
// same, even if the statement is from before sequence blocks; see upgrade/postgres/001-interleaved-sequences.sql.

/** The name of the mark among a statement's settings, and of the setting that passes it to the event triggers. */
export const SEQUENCES = 'multimaster.sequences';

/** The mark that every statement has now. */
export const IN_BLOCKS = { [SEQUENCES]: 'blocks' };

/** Separates the mark from the settings of a stored statement. `scheme` is the value of SEQUENCES for its replay. */
export function readSequenceScheme({ [SEQUENCES]: mark, ...settings }: Readonly<Record<string, string>>): {
  scheme: 'blocks' | 'steps';
  settings: Record<string, string>;
} {
  return { scheme: mark === 'blocks' ? 'blocks' : 'steps', settings };
}
