// Refuses a lock whose key comes from an OID, which differs between nodes. A key alone does not show that, because any
// number can equal an OID. The statement and the routines on the lock's call stack are therefore examined, and the key
// decides only if they leave a doubt. Their source is read in the client's transaction, which may have defined them.
import type { HeldLock } from '../../../ports/locks.ts';
import { PgError } from '../../../runtime/errors.ts';
import { lruCache } from '../../../runtime/lru.ts';
import { literal } from '../../../runtime/sql-text.ts';
import { BY_OID, wordsOf } from '../../../sql/advisory-locks/advisory.ts';
import { findOidKeys, mentionsOid } from '../../../sql/advisory-locks/oid-keys.ts';
import type { KeyPart, OidKeys, Sources } from '../../../sql/advisory-locks/oid-keys.ts';
import type { Style } from '../../backend/injected.ts';
import { answered, refused, type ContextWith, type Coroutine } from '../../context.ts';
import { errorOfCheck } from './held.ts';

type CheckContext = ContextWith<'advisory' | 'queriesMayLock'>;

const FROM_OID = refused(BY_OID.reason, BY_OID.hint);
/** The bytes of the longest statement that is analyzed. All sessions of the process wait meanwhile. */
const MAX_ANALYZED = 64 * 1024;
/** The lowest OID of a user-defined object (FirstNormalObjectId in PostgreSQL). */
const FIRST_OID = 16_384n;
const CATALOGS = ['pg_class', 'pg_proc', 'pg_type', 'pg_namespace'];

/** For each edition of a schema, the sources by their list of names, and the findings by callers and statement. */
const caches = new WeakMap<object, ReturnType<typeof newCache>>();
const newCache = () => ({ sources: lruCache<Sources>(200), findings: lruCache<OidKeys>(200) });

/** Checks the locks that the session has taken since the last call. `statement` has taken them, if that is known. */
export function* refuseOidKeys(
  context: CheckContext,
  style: Style,
  newLocks: readonly HeldLock[],
  statement: Buffer | undefined,
): Coroutine<PgError | undefined> {
  const callers = context.advisory.reader.takeCallers();
  const isAnalyzed = statement !== undefined && statement.length <= MAX_ANALYZED && newLocks.length > 0;
  if (!isAnalyzed && callers.length === 0) return undefined;
  const found = yield* analyze(
    context,
    style,
    isAnalyzed ? context.decode(statement, 0, statement.length) : '',
    callers,
  );
  if (found === undefined || found instanceof PgError) return found;
  if (found.isCertain) return FROM_OID;
  const numbers = newLocks.flatMap(({ key }) => suspectsIn(key, found.suspects)).filter((one) => one >= FIRST_OID);
  if (numbers.length === 0) return undefined;
  const rows = CATALOGS.map((catalog) => `SELECT FROM pg_catalog.${catalog} WHERE oid IN (${numbers.join(', ')})`);
  const query = context.inject(style, `SELECT EXISTS (${rows.join(' UNION ALL ')})`);
  yield* answered(query);
  return query.rows.at(0)?.[0] === 't' ? FROM_OID : errorOfCheck(context, query);
}

/** Returns undefined if the code uses no OID, and an error if its source cannot be read. */
function* analyze(
  context: CheckContext,
  style: Style,
  text: string,
  callers: string[],
): Coroutine<OidKeys | PgError | undefined> {
  const { classifier } = context;
  const isCurrent = classifier.changingSince === undefined && !context.queriesMayLock;
  const cache = isCurrent ? caches.getOrInsertComputed(classifier.edition, newCache) : newCache();
  const names = [...new Set([...callers, ...namesIn(text)])].map(literal).join();
  let sources = cache.sources.get(names);
  if (sources === undefined) {
    const query = context.inject(style, `SELECT multimaster.routine_sources(ARRAY[${names}]::pg_catalog.name[])`);
    yield* answered(query);
    if (query.failed !== undefined) return errorOfCheck(context, query);
    sources = JSON.parse(query.rows[0][0]!) as Sources;
    cache.sources.set(names, sources);
  }
  if (!mentionsOid(text) && !usesOids(sources)) return undefined;
  const key = `${callers.join()} ${text}`;
  const found = cache.findings.get(key) ?? findOidKeys(text, sources, callers);
  cache.findings.set(key, found);
  return found;
}

const usesOids = ({ routines, views, oidColumns }: Sources): boolean =>
  views.length + oidColumns.length > 0 ||
  routines.some(({ source, parameters, returns }) => mentionsOid(`${source} ${parameters.join()} ${returns}`));

/** Omits strings, so that statements with different values share their sources. The body of a DO block is a string. */
const namesIn = (text: string): string[] =>
  [...wordsOf(/\bdo\s*(?:['$]|language\b)/i.test(text) ? text : text.replaceAll(/'[^']*'/g, ' '))].filter((word) =>
    /^\w{1,63}$/.test(word),
  );

/** Returns the unsigned 32-bit numbers in these parts of a key. */
function suspectsIn(key: string, parts: ReadonlySet<KeyPart>): bigint[] {
  const [first, second] = key.split(',').map(BigInt) as [bigint, bigint?];
  const numbers =
    second === undefined
      ? parts.has('whole')
        ? [first, first >> 32n]
        : []
      : [...(parts.has('first') ? [first] : []), ...(parts.has('second') ? [second] : [])];
  return numbers.map((number) => BigInt.asUintN(32, number));
}
