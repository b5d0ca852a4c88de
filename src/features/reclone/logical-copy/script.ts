import { split } from '../../../sql/text/split.ts';
import { createdExtension } from './extensions.ts';

/** The approximate length of a query string of `inOwnTransactions`. */
const QUERY_LENGTH = 32 * 1024;

/** Yields the statements of a script, without their semicolons. */
export function* statementsOf(script: string): Generator<string> {
  const bytes = Buffer.from(script);
  for (const { start, end } of split(bytes, 0, bytes.length)) yield bytes.toString('utf8', start, end);
}

/** Joins each CREATE statement with the OWNER TO that follows, so that no session sees the object as a superuser's. */
function* withOwners(statements: Iterable<string>): Generator<string> {
  let creation: string | undefined;
  for (const statement of statements) {
    const before = creation;
    creation = statement.startsWith('CREATE ') ? statement : undefined;
    if (before !== undefined && /^ALTER .* OWNER TO /s.test(statement)) {
      yield `${before}\n; ${statement}`;
      continue;
    }
    if (before !== undefined) yield before;
    if (creation === undefined) yield statement;
  }
  if (creation !== undefined) yield creation;
}

/**
 * Yields query strings that run each statement in its own transaction, as psql does. One transaction would keep a lock
 * on every object that it creates, and overflow the lock table. CREATE EXTENSION is yielded alone and unchanged.
 *
 * The strings must not be pipelined, because no statement may run after an error. If ALTER FUNCTION ... OWNER TO has
 * failed, for example, a later statement could run an ordinary role's function as a superuser.
 */
export function* inOwnTransactions(statements: Iterable<string>): Generator<string> {
  let query = '';
  for (const statement of withOwners(statements)) {
    if (createdExtension(statement) !== undefined) {
      yield* [query, statement];
      query = '';
      continue;
    }
    query += `BEGIN; ${statement}\n; COMMIT;\n`;
    if (query.length < QUERY_LENGTH) continue;
    yield query;
    query = '';
  }
  if (query !== '') yield query;
}
