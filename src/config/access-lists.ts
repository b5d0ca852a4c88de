import * as z from 'zod';
import { isListedDatabase } from './databases.ts';
import { list, network, text } from './values.ts';

/** The keyword that matches every role, database or address in a rule of `access`, as in pg_hba.conf. */
export const ALL = 'all';

const QUOTED = /^"(.+)"$/s;

/**
 * The entries that mean more than a name in pg_hba.conf, or that look as if they did. Taken for names, they would match
 * nobody, and a rule that rejects clients would admit them. So they are refused unless they are quoted.
 */
const MISLEADING = {
  role: /^(?:[+/@"]|all$)|,/i,
  database: /^(?:[/@"]|(?:all|sameuser|samerole|samegroup|replication)$)|,/i,
};

/** The schema of a rule's `users` or `databases`. */
export function accessNames(kind: keyof typeof MISLEADING) {
  const error = ({ input }: { input?: unknown }): string =>
    `"${String(input)}" has no special meaning in access, unlike "all" and "*": list each ${kind}, ` +
    `or write '"${String(input)}"' for a ${kind} of that name`;
  const isClear = (entry: string): boolean => entry === ALL || QUOTED.test(entry) || !MISLEADING[kind].test(entry);
  const name = text('a name, a pattern with *, or all').refine(isClear, { error });
  return list(name, 'a list of names or patterns with *');
}

/** The schema of a rule's `addresses`. */
export function accessAddresses() {
  const error = ({ input }: { input?: unknown }): string | undefined =>
    network().safeParse(input).error?.issues[0].message;
  const address = z.string({ error }).refine((input) => input === ALL || error({ input }) === undefined, { error });
  return list(address, 'a list of addresses or networks');
}

/** Whether a name matches a rule's `users` or `databases`. An entry in double quotes is neither keyword nor pattern. */
export const isInAccessList = (name: string, entries: readonly string[]): boolean =>
  entries.some((entry) => {
    const quoted = QUOTED.exec(entry);
    return quoted === null ? entry === ALL || isListedDatabase(name, [entry]) : quoted[1] === name;
  });
