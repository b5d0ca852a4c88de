export const DEFAULT_CONFIG_FILE = '/etc/pgmm/pgmm.yaml';

let configFile = DEFAULT_CONFIG_FILE;

/**
 * Records the path of this process's configuration file, so that `commandText` can include it in suggested commands.
 */
export function useConfigFile(file: string): void {
  configFile = file;
}

export const currentConfigFile = (): string => configFile;

/** Quotes a word for the shell, if necessary. */
export const shellWord = (word: string): string =>
  /^[\w./:=@-]+$/.test(word) ? word : `'${word.replaceAll("'", `'\\''`)}'`;

/**
 * Returns a command that an operator can paste, such as `pgmm verify`. Adds `--config` unless the file is the default.
 */
export const commandText = (words: string, file = configFile): string =>
  `pgmm ${words}${file === DEFAULT_CONFIG_FILE ? '' : ` --config ${shellWord(file)}`}`;

/** The start of the problem of a blocked reclone that an operator has already requested. */
export const COPY_REQUESTED = 'a copy of the data was requested';

/** The message that a fenced node shows to its clients and its operator. */
export const FENCED =
  'this node is fenced, because the cluster has continued without it after "pgmm force-quorum": to join again, run ' +
  'the command here that "pgmm token --join" prints on a member';
