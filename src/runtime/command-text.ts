export const DEFAULT_CONFIG_FILE = '/etc/pgmm/pgmm.yaml';

let configFile = DEFAULT_CONFIG_FILE;

/** Records the configuration file of this process, for the commands that it recommends. */
export function useConfigFile(file: string): void {
  configFile = file;
}

/** A word as the shell needs it. */
export const shellWord = (word: string): string =>
  /^[\w./:=@-]+$/.test(word) ? word : `'${word.replaceAll("'", `'\\''`)}'`;

/** A command that an operator can paste: `pgmm verify`, with the configuration file unless it is the default. */
export const commandText = (words: string, file = configFile): string =>
  `pgmm ${words}${file === DEFAULT_CONFIG_FILE ? '' : ` --config ${shellWord(file)}`}`;

/** What a fenced node tells its clients and its operator. */
export const FENCED =
  'this node is fenced, because the cluster has continued without it after "pgmm force-quorum": to join again, run ' +
  'the command here that "pgmm token --join" prints on a member';
