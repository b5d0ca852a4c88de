import { PgError } from '../../runtime/errors.ts';
import { parse } from '../text/parser.ts';
import type { RawStatement } from '../text/parser.ts';
import { firesEventTriggers } from './captured-statements.ts';
import { hasComputedBound, withBound } from './partition-bounds.ts';
import { refuseIfTooLarge } from './size-limit.ts';
import { sessionValues } from '../session-values.ts';
import { descendants, fieldsOf, rolesIn } from '../text/tree.ts';

/**
 * A schema statement that ran inside a function, a DO block or a trigger, in the form in which the event triggers
 * (catalog/sql/ddl/ddl.sql) write it to the WAL.
 */
interface NestedStatement {
  readonly tag: string;
  /** The statement's frame of the call stack (PG_CONTEXT). Older versions also send the outer frames. */
  readonly stack: string;
  /** If the statement is part of an SQL function, the body of that function. */
  readonly source?: string;
  /**
   * Identifies the statement within a multi-statement string, such as the argument of EXECUTE. The value is the number
   * of schema statements that the transaction had run from that string before this one.
   */
  readonly number: number;
  /** The FOR VALUES clause of the partition that the statement created or attached. */
  readonly bound?: string | null;
  /** For GRANT and REVOKE: the session's temporary relations whose names appear in the statement. */
  readonly temporary?: readonly string[] | null;
  readonly role: string;
  readonly sessionRole: string;
  readonly settings: Readonly<Record<string, string>>;
  readonly custom?: Readonly<Record<string, string>> | null;
}

type NestedText = Pick<NestedStatement, 'role' | 'settings' | 'custom'> & { readonly statement: string };

/**
 * Converts a NestedStatement, given as JSON, into a statement to replay. Throws a PgError if the text of the statement
 * cannot be determined with certainty, so that replay never runs the wrong statement. The limits of
 * schema statements apply unless the transaction `isDecided`, and so can no longer be refused.
 * `sent` names the settings that a replay gets.
 */
export function nestedTextOf(body: string, isDecided: boolean, sent: readonly string[]): NestedText {
  const nested = JSON.parse(body) as NestedStatement;
  const refusal = isDecided ? undefined : refuseIfTooLarge(Buffer.from(nested.source ?? innermostText(nested)));
  if (refusal !== undefined) throw refusal;
  const { role, sessionRole, settings, bound } = nested;
  const { text: source, statement } =
    nested.source === undefined ? findInCallStack(nested) : findInFunctionBody(nested, nested.source);
  // In a SECURITY DEFINER function, `role` can be a role that the session user cannot switch to. Replay therefore uses
  // `role` as the session user too, and SESSION_USER in the text is replaced by the original user's name.
  const sql = grantsOnTemporary(nested, statement) ? NO_OP : withSessionUser(source, statement, sessionRole);
  if (sessionValues(sql, sent).length > 0) throw unknownText(`${nested.tag} … FROM CURRENT`);
  return {
    statement: typeof bound === 'string' && hasComputedBound(statement) ? withBound(sql, bound) : sql,
    role,
    settings,
    custom: nested.custom,
  };
}

/** Like `nestedTextOf`, but returns the fields of a PgError, which cannot be sent between threads. */
export function nestedTextOrError(
  ...given: Parameters<typeof nestedTextOf>
): NestedText | Pick<PgError, 'sqlstate' | 'message' | 'detail' | 'hint'> {
  try {
    return nestedTextOf(...given);
  } catch (error) {
    if (!(error instanceof PgError)) throw error;
    return { sqlstate: error.sqlstate, message: error.message, detail: error.detail, hint: error.hint };
  }
}

const NO_OP = 'SELECT';

const MIXED_GRANT = new PgError('0A000', 'temporary and permanent tables cannot be named by one GRANT or REVOKE here', {
  detail: 'The other nodes have no such temporary objects.',
  hint: 'Use two statements.',
});

/**
 * Whether a GRANT or REVOKE names only temporary relations. Such a statement must not be replayed, because on this node
 * the names could resolve to permanent tables.
 */
function grantsOnTemporary({ temporary, settings }: NestedStatement, statement: RawStatement): boolean {
  const relations = [...descendants(fieldsOf(statement).objects, 'RangeVar')];
  const found = relations.filter(({ schemaname, relname = '' }) => {
    if (schemaname !== undefined) return /^pg_temp(?:_\d+)?$/.test(schemaname);
    return temporary?.includes(relname) === true;
  });
  if (found.length === 0) return false;
  if (found.length < relations.length) throw MIXED_GRANT;
  // If search_path lists pg_temp after another schema, an unqualified name may have resolved to a permanent table.
  if (/,.*\bpg_temp\b/.test(settings['search_path']) && found.some((one) => one.schemaname === undefined))
    throw AMBIGUOUS_GRANT;
  return true;
}

const AMBIGUOUS_GRANT = new PgError('0A000', 'could not determine whether GRANT or REVOKE names a temporary table', {
  hint: 'Qualify the name of the table with its schema.',
});

interface Found {
  readonly text: string;
  readonly statement: RawStatement;
}

const OPENING = 'SQL statement "';
/** Matches the quote that ends `SQL statement "..."` in a call stack, either before the next frame or at the end. */
const CLOSING_QUOTE = /^"(?:$|\n(?:PL\/|SQL |COPY |parallel worker|[A-Z][A-Za-z/]* function ))/;

/** Returns the text that contains the statement. From an older version, it includes the outer frames. */
const innermostText = ({ stack }: NestedStatement): string => stack.slice(OPENING.length, -1);

/**
 * Extracts the statement from the call stack. PostgreSQL puts the SQL in double quotes without escaping the quotes
 * inside it, so each possible closing quote is tried. Exactly one of the candidates must parse.
 */
function findInCallStack({ stack, number, tag }: NestedStatement): Found {
  const found: { text: string; statements: readonly RawStatement[] }[] = [];
  for (let end = stack.indexOf('"', OPENING.length); end !== -1; end = stack.indexOf('"', end + 1)) {
    if (!CLOSING_QUOTE.test(stack.slice(end, end + 80))) continue;
    const candidate = stack.slice(OPENING.length, end);
    const statements = parse(candidate);
    if (statements !== undefined && statements.length > 0) found.push({ text: candidate, statements });
  }
  if (found.length !== 1) throw unknownText(tag);
  const [{ text: source, statements }] = found;
  const seen = statements.filter(firesEventTriggers);
  if (seen.length === 0) throw unknownText(tag);
  return { text: source, statement: seen[number % seen.length] };
}

function findInFunctionBody({ stack, tag }: NestedStatement, source: string): Found {
  const position = /^SQL function "[^\n]*" statement (\d+)(?:\n|$)/.exec(stack)?.[1];
  const statement = parse(source)?.at(Number(position) - 1);
  if (position === undefined || statement === undefined) throw unknownText(tag);
  return { text: source, statement };
}

const unknownText = (tag: string): PgError =>
  new PgError('0A000', `could not determine the text of ${tag} inside a function`, {
    detail: 'The other nodes must run the same statement.',
    hint: 'Send it as a separate statement.',
  });

/** Returns the text of the statement, with `user` substituted wherever SESSION_USER is used as a role name. */
function withSessionUser(source: string, { node, start, end }: RawStatement, user: string): string {
  const bytes = Buffer.from(source);
  const parts: Buffer[] = [];
  let at = Buffer.byteLength(source.slice(0, start));
  const users = [...rolesIn(node)].filter(({ roletype }) => roletype === 'ROLESPEC_SESSION_USER');
  for (const place of users.map(({ location = 0 }) => location).sort((a, b) => a - b)) {
    parts.push(bytes.subarray(at, place), Buffer.from(`"${user.replaceAll('"', '""')}"`));
    at = place + 'SESSION_USER'.length;
  }
  return Buffer.concat([...parts, bytes.subarray(at, Buffer.byteLength(source.slice(0, end)))]).toString();
}
