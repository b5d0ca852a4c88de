import type { Config } from '../../config/schema.ts';
import { connectToCheck } from './client.ts';
import { warning, type CheckResult } from './result.ts';

const NAMES = `SELECT pg_catalog.concat_ws('.', pg_catalog.current_database(), n.nspname, c.relname) AS name
FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace WHERE c.relkind = 'S'`;

/** Warns of the entries in `sequences.strict` that match neither one of `databases` nor a sequence in them. */
export async function checkStrictSequences(config: Config, databases: readonly string[]): Promise<CheckResult[]> {
  const unmatched = new Set(config.sequences.strict?.filter((entry) => !databases.includes(entry)));
  for (const database of databases.filter((name) => [...unmatched].some((entry) => entry.startsWith(`${name}.`)))) {
    const client = await connectToCheck(config, database);
    const { rows } = await client.query<{ name: string }>(NAMES).finally(() => client.end());
    for (const { name } of rows) unmatched.delete(name);
  }
  if (unmatched.size === 0) return [];
  const fix = 'Write DATABASE or DATABASE.SCHEMA.SEQUENCE, without quotes.';
  return [warning('sequences.strict', `no database or sequence is named ${[...unmatched].join(', ')}`, fix)];
}
