import { OWN_SEARCH_PATH } from '../postgres/own-session.ts';
import { plainLiteral as literal, quote } from '../runtime/sql-text.ts';
import { readyForBounds } from '../sql/sequence-bounds.ts';
import { storesRole } from '../sql/stores-role.ts';
import { signed, verified } from './signature.ts';
import { SLOT } from './sql/constants.ts';
import { NEWER_SETTINGS, SEQUENCES } from './statement-settings.ts';

/** What a peer must know to run a DDL statement as its origin did. */
export interface DdlStatement {
  /** One statement, as the client wrote it. */
  readonly statement: string;
  /** current_user at the origin: becomes the owner of what is created. */
  readonly role: string;
  /** session_user, which a statement may name as an owner. */
  readonly sessionRole: string;
  /** The settings that can change what the statement means, by name. */
  readonly settings: Readonly<Record<string, string>>;
  /** The proxy itself wrote it, about a job for one: it runs as whom each node's proxy is. */
  readonly own?: true;
}

/**
 * How far the numbers of two schema statements that a client sends in one transaction are apart: what functions and
 * triggers run in between is numbered where it is replayed.
 */
export const ORDINAL_STEP = 2 ** 30;

/**
 * The transactional logical message that carries a DDL statement inside its own transaction, before its effects. Anyone
 * may emit a logical message, and peers replay with a superuser's rights: so each is signed with the cluster's secret,
 * for one place in one transaction. An unsigned or a copied message is refused, and the transaction with it.
 */
export class DdlMessages {
  readonly #secret: string;

  constructor(secret: string) {
    this.#secret = secret;
  }

  /** `ordinal` rises within the transaction. */
  encode(gid: string, ordinal: number, ddl: DdlStatement): string {
    const { statement, role, sessionRole, settings, own } = ddl;
    return signed(this.#secret, 'ddl', JSON.stringify({ gid, ordinal, statement, role, sessionRole, settings, own }));
  }

  /** Undefined when the content was not signed for this very place. */
  decode(content: Buffer, gid: string, ordinal: number): DdlStatement | undefined {
    const body = verified(this.#secret, 'ddl', content);
    if (body === undefined) return undefined;
    const message = JSON.parse(body) as DdlStatement & { gid: string; ordinal: number };
    return message.gid === gid && message.ordinal === ordinal ? message : undefined;
  }
}

/**
 * The ordinal that a message says it has, before anything is verified; undefined where there is none. Ordinals rise
 * from message to message, with gaps where a savepoint was rolled back.
 */
export function statedOrdinal(content: Buffer): number | undefined {
  const text = content.toString('utf8');
  const match = /^\S+ \{"gid":"[^"]*","ordinal":(\d{1,15}),/.exec(text);
  return match === null ? undefined : Number(match[1]);
}

/**
 * The statements that replay a DDL statement inside the apply session's transaction, and leave the session as it was.
 */
export function replayStatements(ddl: DdlStatement): string[] {
  if (ddl.own === true) return [ddl.statement];
  const { [SEQUENCES]: sequences = '', search_path: path = 'pg_catalog, pg_temp', ...others } = ddl.settings;
  // The origin has checked the bodies of functions, which may name tables that only its session has: replay leaves that
  // off.
  const settings = Object.entries({ ...NEWER_SETTINGS, ...others }).filter(
    ([name]) => name !== 'check_function_bodies',
  );
  const names = settings.map(([name]) => name).join(',');
  const values = settings.map((setting) => `(${setting.map(literal).join(', ')})`).join(', ');
  const exists = 'pg_catalog.current_setting(v.name, true) IS NOT NULL';
  return [
    `SELECT pg_catalog.set_config('${SEQUENCES}', ${literal(sequences)}, true)`,
    // One that this server does not have yet changes nothing here.
    `SELECT pg_catalog.set_config(v.name, v.setting, true) FROM (VALUES ${values}) v (name, setting) WHERE ${exists}`,
    ...(storesRole(ddl.statement) ? unrestricted(ddl, path) : restricted(ddl, path)),
    // NULL stands for what the session began with.
    `SELECT pg_catalog.set_config(v.name, NULL, true) FROM pg_catalog.unnest(${literal(`{${names}}`)}::pg_catalog.text[]) v (name) WHERE ${exists}`,
    `SELECT pg_catalog.set_config('${SEQUENCES}', '', true)`,
  ];
}

/** Runs the statement under the client's role, which its functions cannot leave (sql/run-as.ts). */
function restricted({ statement, role, sessionRole }: DdlStatement, path: string): string[] {
  const statements = [...readyForBounds(statement).map((call) => `SELECT ${call}`), statement];
  return [
    `SELECT FROM multimaster.run_as(${literal(role)}, ARRAY[${statements.map(literal).join(', ')}],
      slot => pg_catalog.current_setting('${SLOT}'), session_role => ${literal(sessionRole)}, path => ${literal(path)})`,
    'SELECT pg_catalog.pg_advisory_unlock_all()',
  ];
}

/** Only for a statement that calls no function. */
function unrestricted({ statement, role, sessionRole }: DdlStatement, path: string): string[] {
  return [
    `SET LOCAL SESSION AUTHORIZATION ${quote(sessionRole)}`,
    `SET LOCAL ROLE ${quote(role)}`,
    `SELECT pg_catalog.set_config('search_path', ${literal(path)}, true)`,
    statement,
    `SET LOCAL search_path = ${OWN_SEARCH_PATH}`,
    'SET LOCAL SESSION AUTHORIZATION DEFAULT',
  ];
}
