import type { ClientBase } from 'pg';
import type { SideEffects } from '../sql/side-effects.ts';
import { MAY_WRITE } from './compiled-functions.ts';

/** Built-in volatile functions that change nothing. */
const HARMLESS = 'random,random_normal,clock_timestamp,timeofday,gen_random_uuid,uuidv4,uuidv7,currval,lastval';
/** Contrib libraries whose functions change nothing, even if they are volatile. */
export const HARMLESS_LIBRARIES = '$libdir/uuid-ossp,$libdir/pgcrypto';

/**
 * Matches a call of nextval() (OID 1574) with a regclass constant (OID 2205) in an expression tree. The sequence of
 * such a call is recorded in pg_depend.
 */
const KNOWN_NEXTVAL = String.raw`:funcid 1574 [^{]*\{CONST :consttype 2205 `;

/** A dummy relation OID for code that any statement may run, such as a domain's constraint or a cast. */
const ANYWHERE = 0;

/**
 * The query of side-effect analysis. It finds the functions that may write, the relations whose use may call them, and
 * each table's sequences. It searches stored expression trees, because deparsing them would lock their tables.
 */
const SIDE_EFFECTS = String.raw`
WITH RECURSIVE function AS (
  SELECT p.oid, p.proname, l.lanname NOT IN ('c', 'internal') AS is_interpreted
  FROM pg_catalog.pg_proc p JOIN pg_catalog.pg_language l ON l.oid = p.prolang
  WHERE CASE
    -- Advisory locks and notifications change no data. The proxy's pg_notify() only writes a logical message.
    WHEN p.pronamespace = 11 AND (p.proname = 'pg_notify' OR p.oid < 16384 AND p.proname ~ '^pg_(try_)?advisory_')
      THEN false
    -- The XML export functions are declared stable, but they read views, which can call any function.
    WHEN p.oid < 16384 THEN (p.provolatile = 'v' OR p.proname ~ '_to_xml') AND p.proname <> ALL ('{${HARMLESS}}')
    -- Regardless of its declared volatility, a user-defined function may call a function that writes.
    ELSE l.lanname NOT IN ('c', 'internal') OR p.prokind = 'a'
      OR ${MAY_WRITE} AND coalesce(p.probin, '') <> ALL ('{${HARMLESS_LIBRARIES}}') END
), expression (relation, tree) AS (
  SELECT adrelid, pg_catalog.regexp_replace(adbin::text, '${KNOWN_NEXTVAL}', '', 'g') FROM pg_catalog.pg_attrdef
  UNION ALL SELECT conrelid, conbin::text FROM pg_catalog.pg_constraint
  UNION ALL SELECT indrelid, pg_catalog.concat(indexprs, indpred) FROM pg_catalog.pg_index
  UNION ALL SELECT partrelid, partexprs::text FROM pg_catalog.pg_partitioned_table
  UNION ALL SELECT tgrelid, tgqual::text FROM pg_catalog.pg_trigger
  UNION ALL SELECT ${ANYWHERE}, typdefaultbin::text FROM pg_catalog.pg_type WHERE typdefaultbin IS NOT NULL
), sequence (relation, oid) AS (
  SELECT a.adrelid, d.refobjid FROM pg_catalog.pg_attrdef a
    JOIN pg_catalog.pg_depend d ON d.classid = a.tableoid AND d.objid = a.oid AND d.refclassid = 1259
    JOIN pg_catalog.pg_sequence s ON s.seqrelid = d.refobjid
  UNION SELECT d.refobjid, d.objid FROM pg_catalog.pg_sequence s
    JOIN pg_catalog.pg_depend d ON d.classid = 1259 AND d.objid = s.seqrelid AND d.deptype = 'i'
), leads (source, target) AS (
  SELECT inhparent, inhrelid FROM pg_catalog.pg_inherits
  UNION ALL SELECT inhrelid, inhparent FROM pg_catalog.pg_inherits
  UNION ALL SELECT confrelid, conrelid FROM pg_catalog.pg_constraint
  WHERE confupdtype IN ('c', 'n') OR confdeltype IN ('c', 'n')
), relation (oid) AS (
  SELECT e.relation FROM expression e, pg_catalog.regexp_matches(e.tree, ':funcid (\d+)', 'g') m
    WHERE m[1]::oid IN (SELECT oid FROM function)
  UNION SELECT oid FROM pg_catalog.pg_class WHERE oid < 16384 OR relkind IN ('v', 'f') OR relhasrules OR relrowsecurity
  UNION SELECT t.tgrelid FROM pg_catalog.pg_trigger t JOIN pg_catalog.pg_proc p ON p.oid = t.tgfoid
    WHERE p.oid >= 16384 AND (p.pronamespace::regnamespace::text, p.proname) <> ('multimaster', 'on_bypass')
  UNION SELECT confrelid FROM pg_catalog.pg_constraint WHERE 'd' IN (confupdtype, confdeltype)
  -- The probe cannot detect the use of a cached sequence value, because no statistics counter shows it.
  UNION SELECT u.relation FROM sequence u JOIN pg_catalog.pg_sequence s ON s.seqrelid = u.oid WHERE s.seqcache > 1
  UNION SELECT ${ANYWHERE} FROM function f WHERE f.oid IN (
    SELECT oprcode::oid FROM pg_catalog.pg_operator WHERE oid >= 16384
    UNION ALL SELECT castfunc FROM pg_catalog.pg_cast WHERE oid >= 16384)
  UNION SELECT ${ANYWHERE} FROM function f WHERE f.is_interpreted AND f.oid IN (
    SELECT amproc::oid FROM pg_catalog.pg_amproc UNION ALL SELECT rngsubdiff::oid FROM pg_catalog.pg_range)
  UNION SELECT l.source FROM relation r JOIN leads l ON l.target = r.oid
), counted (relation, sequence) AS (
  SELECT relation, oid FROM sequence
  -- A partition uses the sequence of its parent's identity column.
  UNION SELECT i.inhrelid, c.sequence FROM counted c JOIN pg_catalog.pg_inherits i ON i.inhparent = c.relation
)
SELECT EXISTS (SELECT FROM relation WHERE oid = ${ANYWHERE}) AS is_anywhere,
  ARRAY(
    SELECT proname::text FROM function
    UNION SELECT c.relname::text FROM relation r JOIN pg_catalog.pg_class c ON c.oid = r.oid
    WHERE c.relnamespace::regnamespace::text NOT IN ('information_schema', 'multimaster')
  ) AS unbounded,
  ARRAY(
    SELECT pg_catalog.json_build_array(c.relname, pg_catalog.array_agg(DISTINCT u.sequence::int8))
    FROM counted u JOIN pg_catalog.pg_class c ON c.oid = u.relation GROUP BY c.relname
  ) AS sequences`;

interface Row {
  readonly is_anywhere: boolean;
  readonly unbounded: string[];
  readonly sequences: [table: string, sequences: number[]][];
}

/**
 * Matches short ASCII names, which can be recognized reliably in a statement. Other names have several spellings,
 * because PostgreSQL truncates long names and case-folds non-ASCII letters according to the locale.
 */
const HAS_ONE_SPELLING = /^[ -~]{1,59}$/;

/**
 * Runs side-effect analysis, which must be repeated after a schema change. Returns undefined if no statement in this
 * database can use the fast path.
 */
export async function loadSideEffects(client: ClientBase): Promise<SideEffects | undefined> {
  const [{ is_anywhere: isAnywhere, unbounded, sequences }] = (await client.query<Row>(SIDE_EFFECTS)).rows;
  const names = [...unbounded, ...sequences.map(([table]) => table)];
  if (isAnywhere || !names.every((name) => HAS_ONE_SPELLING.test(name))) return undefined;
  return { unbounded: [...unbounded, 'multimaster', 'pg_temp'], sequences };
}
