import type { PgError } from '../../runtime/errors.ts';
import { Message, readLogicalMessage } from '../pgoutput/messages.ts';
import type { RowChange } from '../pgoutput/tuples.ts';
import type { StatementPipeline } from './pipeline.ts';
import { RecordReader } from './record-reader.ts';

/** What the session was like that wrote the rows before it; see catalog/sql/session-state.ts. */
export const SESSION_PREFIX = 'pgmm:session';

interface ToldSession {
  readonly settings: Readonly<Record<string, string>>;
  readonly path: string;
  readonly role: string | null;
  readonly sessionRole: string | null;
}

const isText = (value: unknown): boolean => typeof value === 'string';

/** Before others in the path it would give the statements of replay another meaning: at its origin the message leaves it out. */
const NAMES_CATALOG = /(?:^|[\s",])pg_catalog(?:$|[\s",])/i;

/** Anybody can write such a message. Undefined for one that no proxy has made: it says nothing. */
function readSession(content: Buffer): ToldSession | undefined {
  let told: Partial<Record<keyof ToldSession, unknown>> | null;
  try {
    told = JSON.parse(content.toString()) as typeof told;
  } catch {
    return undefined;
  }
  const { settings, path, role = null, sessionRole = null } = told ?? {};
  const isSession =
    typeof settings === 'object' &&
    settings !== null &&
    Object.values(settings).every(isText) &&
    typeof path === 'string';
  if (!isSession || NAMES_CATALOG.test(path)) return undefined;
  if (![role, sessionRole].every((name) => name === null || isText(name))) return undefined;
  return { settings, path, role, sessionRole } as ToldSession;
}

/**
 * Anybody can write such a message, and this session is a superuser's: so it takes nothing that only a superuser may set, and nothing that a
 * module or language may claim when it is loaded. What this server does not have changes nothing here.
 */
const TAKE_SETTINGS = `
SELECT pg_catalog.set_config(s.key, s.value, true) FROM pg_catalog.json_each_text($1::pg_catalog.json) s
WHERE CASE WHEN s.key OPERATOR(pg_catalog.~) '[.]' THEN
    NOT EXISTS (SELECT FROM pg_catalog.pg_settings p WHERE pg_catalog.lower(p.name) OPERATOR(pg_catalog.=) s.key AND p.context OPERATOR(pg_catalog.<>) 'user')
    AND NOT EXISTS (
      SELECT FROM (SELECT l.lanname FROM pg_catalog.pg_language l UNION ALL SELECT e.extname FROM pg_catalog.pg_extension e) m (name)
      WHERE pg_catalog.starts_with(m.name::pg_catalog.text, pg_catalog.split_part(s.key, '.', 1))
    ) AND s.key OPERATOR(pg_catalog.!~) '^multimaster[.]'
  ELSE s.key OPERATOR(pg_catalog.=) ANY ($2::pg_catalog.text[]) AND pg_catalog.current_setting(s.key, true) IS NOT NULL END`;

/**
 * Values come as text in the forms of ISO, with offsets, which PostgreSQL reads alike whatever these say. Not lc_monetary, array_nulls, xmloption: by them it would
 * read something else.
 */
const TAKEN = [
  ...['search_path', 'DateStyle', 'IntervalStyle', 'TimeZone', 'bytea_output', 'xmlbinary'],
  ...['lc_numeric', 'lc_time', 'default_text_search_config', 'transform_null_equals', 'application_name'],
];

/** NULL stands for what the session began with. */
const GIVE_BACK = `SELECT pg_catalog.set_config(key, NULL, true) FROM pg_catalog.json_object_keys($1::pg_catalog.json) key WHERE pg_catalog.current_setting(key, true) IS NOT NULL`;

/**
 * Where the role may do to the table what is to be done, and no row security is in its way: it may have written through a function or a view of somebody
 * else's. Then the replay's own role stays.
 */
const TAKE_ROLE = `
SELECT pg_catalog.set_config('session_authorization', $1, true), pg_catalog.set_config('role', $2, true)
FROM pg_catalog.pg_class c, pg_catalog.pg_roles r
WHERE c.oid OPERATOR(pg_catalog.=) $3::pg_catalog.regclass AND r.rolname OPERATOR(pg_catalog.=) $2::pg_catalog.text::pg_catalog.name
  AND (r.rolsuper OR r.rolbypassrls OR NOT c.relrowsecurity OR c.relowner OPERATOR(pg_catalog.=) r.oid AND NOT c.relforcerowsecurity)
  AND pg_catalog.has_schema_privilege(r.oid, c.relnamespace, 'USAGE')
  AND (SELECT pg_catalog.bool_and(pg_catalog.has_table_privilege(r.oid, c.oid, p)) FROM pg_catalog.unnest($4::pg_catalog.text[]) p)`;
const GIVE_BACK_ROLE = 'SET LOCAL SESSION AUTHORIZATION DEFAULT';

/** By what a replay of a row needs, which finds it again by its columns. */
const RIGHTS = { insert: '{INSERT}', update: '{SELECT,INSERT,UPDATE,DELETE}' };

const list = (names: readonly string[]): Buffer => Buffer.from(`{${names.join(',')}}`);

/**
 * Lets the rows of a transaction be written as in the session that wrote them at their origin, as far as PostgreSQL computes something with them: generated columns,
 * CHECK constraints, indexes, domains. All else that replay does has a session of its own, so whoever does it calls `leave` first.
 */
export class ClientSession {
  readonly #pipeline: StatementPipeline;
  readonly #told: readonly (ToldSession | undefined)[];
  readonly #actsAsRole: boolean;
  #at = 0;
  #entered: Buffer | undefined;
  /** There was a message that was not told beforehand. */
  missed = false;

  /** `told`: the contents of all such messages of the transaction, which stand behind the rows that they are about. */
  constructor(pipeline: StatementPipeline, told: readonly Buffer[], actsAsRole: boolean) {
    this.#pipeline = pipeline;
    this.#told = told.map(readSession);
    this.#actsAsRole = actsAsRole;
  }

  /** Calls `write`, which adds statements that write rows of this table. */
  write(table: string, type: RowChange['type'], write: () => void): void {
    const told = this.#told.at(this.#at);
    if (told === undefined) return write();
    const { settings, path, role, sessionRole } = told;
    if (this.#entered === undefined) {
      this.#entered = Buffer.from(JSON.stringify({ ...settings, search_path: path }));
      this.#pipeline.once(TAKE_SETTINGS, [this.#entered, list(TAKEN)]);
    }
    if (!this.#actsAsRole || type === 'delete' || role === null) return write();
    const parameters = [sessionRole ?? role, role, table, RIGHTS[type]].map((text) => Buffer.from(text));
    this.#pipeline.once(TAKE_ROLE, parameters);
    write();
    this.#pipeline.once(GIVE_BACK_ROLE);
  }

  leave(): void {
    if (this.#entered === undefined) return;
    this.#pipeline.once(GIVE_BACK, [this.#entered]);
    this.#entered = undefined;
  }

  /** The message has come that is about the rows so far. */
  passed(): void {
    this.leave();
    this.#at += 1;
    this.missed ||= this.#at > this.#told.length;
  }

  /** A check has failed that the client's role may have passed in a function of somebody else's, or a right is missing: to be done without the role. */
  mayFailForRole({ sqlstate }: PgError): boolean {
    return (
      this.#actsAsRole && this.#told.some((told) => typeof told?.role === 'string') && /^(23514|42501)$/.test(sqlstate)
    );
  }
}

/** The contents of the messages about the client's session among a transaction's records. */
export async function toldSessions(pieces: Iterable<Buffer> | AsyncIterable<Buffer>): Promise<Buffer[]> {
  const told: Buffer[] = [];
  const reader = new RecordReader();
  for await (const piece of pieces) told.push(...sessionsIn(reader.push(piece)));
  return told;
}

/** The same where all is here. Most transactions have none, which a look at the bytes tells. */
export function sessionsOf(data: Buffer): Buffer[] {
  return data.includes(SESSION_PREFIX) ? [...sessionsIn(new RecordReader().push(data))] : [];
}

function* sessionsIn(records: Iterable<Buffer>): Iterable<Buffer> {
  for (const record of records) {
    if (record[0] !== Message.message) continue;
    const { prefix, content } = readLogicalMessage(record);
    if (prefix === SESSION_PREFIX) yield Buffer.from(content);
  }
}
