// Looks for differences between the servers with PostgreSQL's own programs, which share no code with the proxy.
import { execFile } from 'node:child_process';
import { existsSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import pg from 'pg';

/** The positions of sequences differ by design. */
const LOCAL_LINE = /^(?:SELECT pg_catalog\.setval|\\(?:un)?restrict |--|$)/;

async function dump(bin: string, uri: string): Promise<Map<string, number>> {
  const run = async (program: string, ...words: string[]): Promise<string> => {
    const path = existsSync(join(bin, program)) ? join(bin, program) : program;
    return (await promisify(execFile)(path, [`--dbname=${uri}`, ...words], { maxBuffer: 2 ** 30 })).stdout;
  };
  const parts = [await run('pg_dumpall', '--globals-only'), await run('pg_dump', '--inserts', '-N', 'multimaster')];
  const lines = new Map<string, number>();
  for (const line of parts.join('\n').split('\n'))
    if (!LOCAL_LINE.test(line)) lines.set(line, (lines.get(line) ?? 0) + 1);
  return lines;
}

/** Returns the lines that are not equally often in the dump of each server. `bin` has pg_dump, or else PATH does. */
export async function differingLines(bin: string, uris: readonly string[]): Promise<string[]> {
  const dumps = await Promise.all(uris.map((uri) => dump(bin, uri)));
  const lines = new Set(dumps.flatMap((one) => [...one.keys()]));
  return [...lines].flatMap((line) => {
    const counts = dumps.map((one) => one.get(line) ?? 0);
    return new Set(counts).size === 1 ? [] : `${line} (times: ${counts.join(', ')})`;
  });
}

const NAMED = `c.oid >= 16384 AND c.relname = ANY ($1) AND c.relpersistence = 'p'`;
const INDEXES = `SELECT x.oid::regclass::text AS name, concat(i.indexprs, i.indpred) <> '' AS "hasExpression"
  FROM pg_class c JOIN pg_index i ON i.indrelid = c.oid JOIN pg_class x ON x.oid = i.indexrelid
  WHERE ${NAMED} AND x.relkind = 'i' AND i.indisvalid AND x.relam = (SELECT oid FROM pg_am WHERE amname = 'btree')`;

/** Returns amcheck's complaints about the B-trees of the tables whose names are among `words`. */
export async function corruptIndexes(server: pg.Client, words: readonly string[]): Promise<string[]> {
  const complaints: string[] = [];
  const { rows } = await server.query<{ name: string; hasExpression: boolean }>(INDEXES, [words]);
  for (const { name, hasExpression } of rows)
    await server.query('SELECT amcheck.bt_index_check($1, true)', [name]).catch((error: unknown) => {
      if (!(error instanceof pg.DatabaseError)) throw error;
      // The function of an index expression may fail, as it may have been replaced since the index was built.
      const isOfExpression = hasExpression && error.where !== undefined && error.code?.startsWith('XX00') !== true;
      if (!isOfExpression) complaints.push(`${name}: ${error.message}`);
    });
  return complaints;
}

/** A query of a table runs the functions in its indexes' definitions, which may fail for this role. */
const RELATIONS = `SELECT format('%s.%I', c.relnamespace::regnamespace, c.relname) AS name FROM pg_class c
  WHERE ${NAMED} AND c.relkind IN ('r', 'm') AND c.relispopulated AND NOT EXISTS (
    SELECT FROM pg_index i WHERE i.indrelid = c.oid AND concat(i.indexprs, i.indpred) ~ ':funcid [0-9]{5}')`;

export const relationsAmong = async (server: pg.Client, words: readonly string[]): Promise<string[]> =>
  (await server.query<{ name: string }>(RELATIONS, [words])).rows.map(({ name }) => name);

export async function countRows(server: pg.Client, relations: readonly string[]): Promise<Map<string, number>> {
  const counts = new Map<string, number>();
  for (const name of relations)
    counts.set(name, (await server.query<{ n: number }>(`SELECT count(*)::int AS n FROM ONLY ${name}`)).rows[0].n);
  return counts;
}
