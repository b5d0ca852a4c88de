// Checks B-tree indexes against their tables with the extension amcheck.
import type pg from 'pg';
import { errorCode } from '../../../postgres/errors.ts';
import { PAGE_SIZE } from './snapshot.ts';

export interface Index {
  readonly oid: number;
  /** The qualified and quoted name. */
  readonly name: string;
}

export type IndexResult =
  { readonly state: 'intact' | 'dropped' } | { readonly state: 'corrupt' | 'not checked'; readonly reason: string };

/** Only a superuser can create a function in C, so a function that merely has amcheck's name is never called. */
const CHECK_FUNCTION = `SELECT format('%s.%I', p.pronamespace::regnamespace, p.proname) AS name FROM pg_proc p
WHERE p.proname = 'bt_index_check' AND p.pronargs = 2 AND p.prosrc = p.proname AND p.probin ~ '(^|/)amcheck$'`;

const INDEXES = `SELECT c.oid, format('%s.%I', c.relnamespace::regnamespace, c.relname) AS name
FROM pg_class c JOIN pg_index i ON i.indexrelid = c.oid JOIN pg_am a ON a.oid = c.relam
JOIN pg_namespace n ON n.oid = c.relnamespace
WHERE c.oid > $1 AND c.relkind = 'i' AND a.amname = 'btree' AND i.indisvalid AND i.indisready
  AND n.nspname !~ '^(pg_|multimaster$)'
ORDER BY c.oid LIMIT ${PAGE_SIZE}`;

/** Whether an index's expressions refer to an object that is not built in. Returns no row if the index is gone. */
const MAY_CALL_USER_CODE = `SELECT num_nonnulls(i.indexprs, i.indpred) > 0 AND EXISTS (
  SELECT FROM pg_depend d WHERE d.classid = 'pg_class'::regclass AND d.objid = i.indexrelid
    AND d.refclassid IN ('pg_proc'::regclass, 'pg_operator'::regclass, 'pg_type'::regclass)) AS "mayCall"
FROM pg_index i WHERE i.indexrelid = $1`;

const IS_CORRUPT = /^XX00[12]$/;

const findFunction = async (client: pg.Client): Promise<string | undefined> =>
  (await client.query<{ name: string }>(CHECK_FUNCTION)).rows.at(0)?.name;

/** Returns the next of the users' indexes in the order of their OIDs, or null if the database lacks amcheck. */
export async function listIndexes(client: pg.Client, after: number): Promise<Index[] | null> {
  if ((await findFunction(client)) === undefined) return null;
  return (await client.query<Index>(INDEXES, [after])).rows;
}

/** Skips an index that may call a user's function, which would see the proxy's role as its session user. */
export async function checkIndex(client: pg.Client, oid: number): Promise<IndexResult> {
  const check = await findFunction(client);
  if (check === undefined) return { state: 'not checked', reason: 'the extension amcheck was dropped' };
  const inspect = async (): Promise<boolean | undefined> =>
    (await client.query<{ mayCall: boolean }>(MAY_CALL_USER_CODE, [oid])).rows.at(0)?.mayCall;
  const mayCall = await inspect();
  if (mayCall === undefined) return { state: 'dropped' };
  if (mayCall) return { state: 'not checked', reason: 'its expressions are not built in' };
  try {
    await client.query(`BEGIN READ ONLY; SET LOCAL statement_timeout = 0; SET LOCAL lock_timeout = '30s';
      SELECT ${check}(${oid}::oid::regclass, true); ROLLBACK`);
    return { state: 'intact' };
  } catch (error) {
    // This fails in turn if the connection is lost.
    await client.query('ROLLBACK');
    if ((await inspect()) === undefined) return { state: 'dropped' };
    return { state: IS_CORRUPT.test(errorCode(error)) ? 'corrupt' : 'not checked', reason: (error as Error).message };
  }
}
