// Refuses a lock whose key a routine has computed from an OID. The key does not show that, so the routines on the
// lock's call stack are examined. Their source is read in the client's transaction, which may have defined them.
import { literal } from '../../../runtime/sql-text.ts';
import { computesKeyFromOid, type RoutineSource } from '../../../sql/advisory-locks/oid-keys.ts';
import type { Style } from '../../backend/injected.ts';
import { answered, type ContextWith, type Coroutine } from '../../context.ts';

/** For each edition of a schema, the lists of routines that have passed. */
const passed = new WeakMap<object, Set<string>>();
const MAX_PASSED = 1000;

/** Whether the routines that have taken locks since the last call compute a key from an OID. */
export function* callersUseOid(context: ContextWith<'advisory' | 'queriesMayLock'>, style: Style): Coroutine<boolean> {
  const { advisory, classifier } = context;
  const names = advisory.reader.takeCallers().map(literal).join();
  if (names === '') return false;
  const isCurrent = classifier.changingSince === undefined && !context.queriesMayLock;
  const known = (isCurrent ? passed.get(classifier.edition) : undefined) ?? new Set();
  if (known.has(names)) return false;
  if (isCurrent) passed.set(classifier.edition, known);
  const query = context.inject(style, `SELECT multimaster.routine_sources(ARRAY[${names}]::pg_catalog.name[])`);
  yield* answered(query);
  // The query fails if the transaction has lost a conflict, which is handled elsewhere.
  if (query.failed !== undefined) return false;
  if (computesKeyFromOid(JSON.parse(query.rows.at(0)?.[0] ?? '[]') as RoutineSource[])) return true;
  if (known.size < MAX_PASSED) known.add(names);
  return false;
}
