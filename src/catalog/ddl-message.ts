import { OWN_SEARCH_PATH } from '../postgres/own-session.ts';
import { plainLiteral as literal, quote } from '../runtime/sql-text.ts';
import type { ReplayFacts } from '../sql/schema/replay-facts.ts';
import { readSequenceScheme, SEQUENCES } from '../upgrade/readers/sequence-scheme.ts';
import { beginEffects } from './effects.ts';
import { signed, verified } from './signature.ts';
import { SLOT } from './sql/constants.ts';
import { acceptedValue, NEWER_SETTINGS } from './statement-settings.ts';

/** A schema statement, with the roles and settings that a peer needs to run it as the origin did. */
export interface DdlStatement {
  /** One statement, as the client wrote it, but without a role's password. */
  readonly statement: string;
  /** current_user on the origin. This role owns the objects that the statement creates. */
  readonly role: string;
  /** session_user on the origin. A statement can refer to it, as in OWNER TO SESSION_USER. */
  readonly sessionRole: string;
  /** The settings that can change what the statement means, by name. */
  readonly settings: Readonly<Record<string, string>>;
  /** The custom settings that the statement's expressions read (catalog/sql/ddl/custom-settings.sql). */
  readonly custom?: Readonly<Record<string, string>> | undefined;
  /** True if the proxy generated the statement, for example to queue a job. Each node runs it as its proxy's role. */
  readonly own?: true;
}

/**
 * Each schema statement has an _ordinal_: its number within its transaction. The ordinals of top-level statements are
 * this far apart. Replay uses the numbers in between for schema statements that ran inside functions and triggers.
 */
export const ORDINAL_STEP = 2 ** 30;

/**
 * Encodes and decodes the logical message that carries a schema statement. The message is part of the statement's
 * transaction, and precedes the statement's changes in the WAL.
 *
 * Peers replay on a superuser's connection, so a forged message would be dangerous. Each message is therefore signed
 * with the cluster's secret, for one gid and one ordinal. An unsigned or copied message makes the replay fail.
 */
export class DdlMessages {
  readonly #secret: string;

  constructor(secret: string) {
    this.#secret = secret;
  }

  /** Returns the signed message. `ordinal` must increase from one statement of the transaction to the next. */
  encode(gid: string, ordinal: number, ddl: DdlStatement): string {
    const { statement, role, sessionRole, settings, custom, own } = ddl;
    const message = { gid, ordinal, statement, role, sessionRole, settings, custom, own };
    return signed(this.#secret, 'ddl', JSON.stringify(message));
  }

  /** Returns the statement, or undefined if the message was not signed for this gid and ordinal. */
  decode(content: Buffer, gid: string, ordinal: number): DdlStatement | undefined {
    const body = verified(this.#secret, 'ddl', content);
    if (body === undefined) return undefined;
    const message = JSON.parse(body) as DdlStatement & { gid: string; ordinal: number };
    return message.gid === gid && message.ordinal === ordinal ? message : undefined;
  }
}

/**
 * Returns the ordinal (the statement's number within its transaction) from a message, without verifying the signature.
 * Counting the messages would not give the ordinal, because a rollback to a savepoint discards some of them.
 */
export function unverifiedOrdinal(content: Buffer): number | undefined {
  const text = content.toString('utf8');
  const match = /^\S+ \{"gid":"[^"]*","ordinal":(\d{1,15}),/.exec(text);
  return match === null ? undefined : Number(match[1]);
}

/**
 * Returns the statement in a message for display, without verifying the signature. Returns undefined if the message
 * does not have the form that a proxy writes.
 */
export function unverifiedStatement(
  content: Buffer,
): (Pick<DdlStatement, 'statement' | 'own'> & { readonly gid: string }) | undefined {
  if (unverifiedOrdinal(content) === undefined) return undefined;
  try {
    const body = content.toString('utf8', content.indexOf(' ') + 1);
    const { gid, statement, own } = JSON.parse(body) as Record<string, unknown>;
    if (typeof gid !== 'string' || typeof statement !== 'string') return undefined;
    return { gid, statement, ...(own === true && { own }) };
  } catch (error) {
    if (error instanceof SyntaxError) return undefined;
    throw error;
  }
}

/**
 * Returns the SQL that replays a schema statement in the apply session's transaction, and then restores the session's
 * settings.
 */
export function replayStatements(ddl: DdlStatement, facts: ReplayFacts): string[] {
  if (ddl.own === true) return [ddl.statement];
  const { scheme, settings: sent } = readSequenceScheme(ddl.settings);
  const { search_path: path = 'pg_catalog, pg_temp', ...others } = sent;
  // Replay leaves check_function_bodies off. The origin has already checked the body, which may name temporary tables
  // that exist only in the client's session.
  const settings = Object.entries({ ...NEWER_SETTINGS, ...others }).filter(
    ([name]) => name !== 'check_function_bodies',
  );
  const names = settings.map(([name]) => name).join(',');
  const values = settings.map((setting) => `(${setting.map(literal).join(', ')})`).join(', ');
  const exists = 'pg_catalog.current_setting(v.name, true) IS NOT NULL';
  return [
    `SELECT pg_catalog.set_config('${SEQUENCES}', '${scheme}', true), ${beginEffects(ddl, facts.type)}`,
    // The WHERE clause skips settings that this server's version does not have, and those that already have the value.
    // Setting timezone_abbreviations, for example, reads and parses a file.
    `SELECT pg_catalog.set_config(v.name, ${acceptedValue('v.name', 'v.setting')}, true)
     FROM (VALUES ${values}) v (name, setting)
     WHERE pg_catalog.current_setting(v.name, true) OPERATOR(pg_catalog.<>) v.setting`,
    ...(facts.storesRole ? unrestricted(ddl, path) : restricted(ddl, path, facts.boundsPreparations)),
    // A null value resets a setting to the value that it had at the start of the session.
    `SELECT pg_catalog.set_config(v.name, NULL, true)
     FROM pg_catalog.unnest(${literal(`{${names}}`)}::pg_catalog.text[]) v (name) WHERE ${exists}`,
    `SELECT pg_catalog.set_config('${SEQUENCES}', '', true)`,
  ];
}

/**
 * Returns SQL that runs the statement as the client's role. run_as() prevents any function that the statement calls
 * from switching back to the proxy's superuser role. That role also sets the custom settings, so that PostgreSQL checks
 * its privileges if a module defines one of them on this server.
 */
function restricted(
  { statement, role, sessionRole, custom = {} }: DdlStatement,
  path: string,
  bounds: readonly string[],
): string[] {
  const assignments = Object.entries(custom).map(
    (one) => `pg_catalog.set_config(${one.map(literal).join(', ')}, true)`,
  );
  const statements = [...[...assignments, ...bounds].map((call) => `SELECT ${call}`), statement];
  return [
    // run_as() restores all settings, so the statement's effects are passed out as its answer.
    `SELECT pg_catalog.set_config('multimaster.effects', answer, true) IS NULL
     FROM multimaster.run_as(${literal(role)}, ARRAY[${statements.map(literal).join(', ')}],
      question => 'SELECT pg_catalog.current_setting(''multimaster.effects'')',
      slot => pg_catalog.current_setting('${SLOT}'), session_role => ${literal(sessionRole)},
      path => ${literal(path)})`,
    'SELECT pg_catalog.pg_advisory_unlock_all()',
  ];
}

/**
 * Returns SQL that runs the statement under a plain SET ROLE. Use it only for statements that call no function, because
 * a function could switch back to the proxy's superuser role.
 */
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
