import type pg from 'pg';
import { descriptionQueries, type Description } from '../../../catalog/descriptions/catalogs.ts';
import { OWN_TABLE } from './read-table.ts';
import { pagesOf } from './snapshot.ts';

const hasSequenceTable = async (client: pg.Client): Promise<boolean> =>
  (await client.query(OWN_TABLE, ['sequence', 'SELECT'])).rowCount === 1;

export async function* readDescriptions(client: pg.Client): AsyncGenerator<Description[]> {
  for (const query of descriptionQueries(await hasSequenceTable(client))) yield* pagesOf<Description>(client, query);
}

/** The names of the objects of extensions, in each form that a description can give them. */
export const EXTENSION_MEMBERS = `
SELECT unnest(ARRAY[(pg_identify_object(classid, objid, 0)).identity, CASE classid
  WHEN 'pg_proc'::regclass THEN objid::regprocedure::text
  WHEN 'pg_type'::regclass THEN objid::regtype::text
  WHEN 'pg_cast'::regclass THEN (
    SELECT format('(%s AS %s)', x.castsource::regtype, x.casttarget::regtype) FROM pg_cast x WHERE x.oid = objid)
  WHEN 'pg_transform'::regclass THEN (
    SELECT format('for %s language %I', x.trftype::regtype, l.lanname)
    FROM pg_transform x JOIN pg_language l ON l.oid = x.trflang WHERE x.oid = objid) END]) AS name
FROM pg_depend WHERE deptype = 'e'`;

export async function majorOf(client: pg.Client): Promise<number> {
  const { rows } = await client.query<{ major: number }>(
    `SELECT current_setting('server_version_num')::int / 10000 AS major`,
  );
  return rows[0].major;
}

/** Hashes each verifier with a random key, because an MD5 verifier is enough to log in and must stay on its server. */
export const PASSWORD_DIGESTS = `
SELECT quote_ident(rolname) AS role,
  encode(sha256(convert_to($1::text || rolpassword, getdatabaseencoding())), 'hex') AS digest
FROM pg_authid WHERE rolpassword IS NOT NULL`;

/**
 * The extra lag in bytes that is tolerated on top of --max-slot-lag. The proxy stops reading the replication slot of an
 * idle database (replication/decode/live-reader.ts), so some lag is normal. The first database gets no extra allowance,
 * because its slot is always read.
 */
const IDLE_SLOT_LAG = 1024 ** 3;

/** A prepared transaction or a lagging slot. Either is normal for a moment, but not for long. */
export interface Pending {
  readonly kind: 'prepared' | 'slot';
  readonly database?: string;
  readonly object: string;
  readonly state: string;
}

/** `client` must be connected to the first database. */
export async function readPending(client: pg.Client, maxSlotLag: number): Promise<Pending[]> {
  const prepared = await client.query<Pending>(
    `SELECT 'prepared' AS kind, database, gid AS object,
       concat('prepared for ', date_trunc('second', clock_timestamp() - prepared)) AS state
     FROM pg_prepared_xacts WHERE gid LIKE 'pgmm:%' ORDER BY prepared`,
  );
  const slots = await client.query<Pending>(
    `SELECT 'slot' AS kind, 'slot ' || slot_name AS object, concat(pg_current_wal_lsn() - confirmed_flush_lsn,
       ' bytes behind, ', CASE WHEN NOT active THEN 'not ' END, 'in use') AS state
     FROM pg_replication_slots
     WHERE slot_name LIKE 'pgmm%' AND slot_name !~ '^pgmm_(history|verify)' AND slot_type = 'logical'
       AND pg_current_wal_lsn() - confirmed_flush_lsn
         > $1::int8 + CASE database WHEN current_database() THEN 0 ELSE $2::int8 END`,
    [maxSlotLag, IDLE_SLOT_LAG],
  );
  return [...prepared.rows, ...slots.rows];
}
