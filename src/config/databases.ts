/** The part of the configuration that these functions read. */
interface WithDatabases {
  readonly databases: readonly string[];
}

/** Whether an entry of the `databases` setting is a pattern, in which `*` matches any characters. */
export const isPattern = (name: string): boolean => name.includes('*');

/** Whether a database name matches an entry of the `databases` setting. */
export function isListedDatabase(name: string, databases: readonly string[]): boolean {
  return databases.some((one) => (isPattern(one) ? toRegExp(one).test(name) : one === name));
}

function toRegExp(pattern: string): RegExp {
  const parts = pattern.split('*').map((part) => RegExp.escape(part));
  return new RegExp(`^${parts.join('.*')}$`, 'su');
}

/**
 * Chooses the first database, which stores the cluster's records, and returns the list with that database in front. The
 * choice is the earliest entry that is not a pattern. If all entries are patterns, it is `preferred` (the setting
 * `postgres.database`), provided that a pattern matches it. Otherwise the result is undefined.
 */
export function orderDatabases(databases: readonly string[], preferred: string): string[] | undefined {
  const first =
    databases.find((name) => !isPattern(name)) ?? (isListedDatabase(preferred, databases) ? preferred : undefined);
  return first === undefined ? undefined : [first, ...databases.filter((name) => name !== first)];
}

/**
 * Returns the database that stores the server-wide state: the identity of the server's data, and the jobs that create
 * and drop databases.
 */
export const firstDatabase = ({ databases }: WithDatabases): string => databases[0];

/** Returns the databases that the configuration lists by name and not by pattern. They must exist on the server. */
export const namedDatabases = ({ databases }: WithDatabases): readonly string[] =>
  databases.filter((name) => !isPattern(name));
