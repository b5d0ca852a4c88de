import type { Config } from './schema.ts';

/** `*` stands for any characters, in `databases:`. */
export const isPattern = (name: string): boolean => name.includes('*');

/** Whether a database that is found on the server belongs to the cluster. */
export function isChosen(name: string, databases: readonly string[]): boolean {
  return databases.some((one) => (isPattern(one) ? toRegExp(one).test(name) : one === name));
}

function toRegExp(pattern: string): RegExp {
  const parts = pattern.split('*').map((part) => part.replaceAll(/[$()+.?[\\\]^{|}]/g, '\\$&'));
  return new RegExp(`^${parts.join('.*')}$`, 'su');
}

/**
 * `databases:` as the program takes it: first comes the one that keeps what concerns no single database, so it has to
 * be given by name, or be `postgres.database`. Undefined where there is none.
 */
export function homeFirst(databases: readonly string[], preferred: string): string[] | undefined {
  const home = databases.find((name) => !isPattern(name)) ?? (isChosen(preferred, databases) ? preferred : undefined);
  return home === undefined ? undefined : [home, ...databases.filter((name) => name !== home)];
}

/**
 * The database with what concerns no single one: the identity of the server's data, and jobs that create and drop
 * databases.
 */
export const homeDatabase = ({ databases }: Pick<Config, 'databases'>): string => databases[0];

/** Those that must be there. */
export const namedDatabases = ({ databases }: Pick<Config, 'databases'>): readonly string[] =>
  databases.filter((name) => !isPattern(name));
