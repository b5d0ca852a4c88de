// The statements that give a new connection the state of a session. They run with the client's own privileges.
import { setTimeout as sleep } from 'node:timers/promises';
import { PgError } from '../runtime/errors.ts';
import { literal, quote } from '../runtime/sql-text.ts';
import { closeStatement, queryMessage, SYNC } from '../session/backend/injected.ts';
import { message, readError } from '../wire/backend-messages.ts';
import { Backend, Frontend } from '../wire/codes.ts';
import { FrontendWriter } from '../wire/frontend.ts';
import { routerMessage, type MovableState } from '../wire/router-messages.ts';
import { readingOf } from './core/conversation.ts';
import { columnsOf } from './core/replies.ts';
import type { Statement } from './core/statements.ts';
import { describe } from './login.ts';
import type { NodeConnection } from './node-connection.ts';

const BEGIN = 'BEGIN ISOLATION LEVEL READ COMMITTED';
/** These come last, because they can take away the privilege to change other settings. */
const ROLES = ['session_authorization', 'role'];
/** The milliseconds between two requests for an outcome. */
const OUTCOME_POLL = 50;

/** The session cannot continue on this node, but perhaps on another. */
const unsuitable = (reason: string): PgError => new PgError('55000', reason);

/** Waits for the outcome of a transaction, and returns whether it has committed. */
export async function hasCommitted(connection: NodeConnection, gid: string): Promise<boolean> {
  for (;;) {
    const outcome = await connection.query(`SELECT multimaster.outcome(${literal(gid)})`);
    if (outcome === 'committed' || outcome === 'aborted') return outcome === 'committed';
    if (outcome !== 'in progress') throw unsuitable('the decision log no longer has the outcome');
    await sleep(OUTCOME_POLL);
  }
}

/** Waits until the node has committed every transaction that the session can have seen. */
export async function catchUp(connection: NodeConnection): Promise<void> {
  await connection.query(`${BEGIN} READ ONLY; SET LOCAL multimaster.read_level = strict; SELECT; ROLLBACK`);
}

/** Restores and verifies the settings. `types` are those of the session's first node, which its driver may cache. */
export async function restoreSettings(
  connection: NodeConnection,
  { settings }: MovableState,
  types: readonly string[],
): Promise<void> {
  const known = new Set(types);
  const findDiffering = async (): Promise<string[]> => {
    const found = await describe(connection);
    const { state } = found;
    if (state.obstacle !== undefined) throw unsuitable(state.obstacle.slice(0, -1));
    if (!found.types.every((type) => known.has(type))) throw unsuitable('its types have other OIDs; see pgmm verify');
    return Object.keys(settings).filter((name) => state.settings[name] !== settings[name]);
  };
  const names = await findDiffering();
  if (names.length === 0) return;
  const roles = ROLES.filter((name) => names.includes(name) || names.includes(ROLES[0]));
  const assignments = [...names.filter((name) => !ROLES.includes(name)), ...roles];
  await connection.query(assignments.map((name) => assignment(name, settings[name])).join('; '));
  const failed = (await findDiffering()).at(0);
  if (failed !== undefined) throw unsuitable(`parameter "${failed}" has another value`);
}

function assignment(name: string, hex: string): string {
  const value = Buffer.from(hex, 'hex').toString('latin1');
  // The proxy follows some settings by their SET, and a role may lack the privilege to call set_config().
  if (/^[a-z_][a-z0-9_]*$/.test(value) && name.length < 64) return `SET ${quote(name)} = '${value}'`;
  const text = `pg_catalog.convert_from(pg_catalog.decode(${literal(hex)}, 'hex'), pg_catalog.getdatabaseencoding())`;
  return `SELECT pg_catalog.set_config(${literal(name)}, ${text}, false)`;
}

/**
 * Prepares the statements, and returns the reason for each that was left out: it is no longer valid, or has other
 * types than the client expects. Its use would also have failed on the old node, and now fails with 26000.
 */
export async function restoreStatements(
  connection: NodeConnection,
  commands: readonly string[],
  statements: readonly Statement[],
): Promise<string[]> {
  const omitted: string[] = [];
  for (const command of commands) connection.write(queryMessage(Buffer.from(command, 'latin1')));
  for (const { name, parse } of statements)
    connection.write(Buffer.concat([parse, message(Frontend.describe, Buffer.from(`S${name}\0`, 'latin1')), SYNC]));
  for (let left = commands.length; left > 0; left--) {
    const reason = whyInvalid(await connection.readReply());
    if (reason !== undefined) omitted.push(reason);
  }
  const closes: Buffer[] = [];
  for (const statement of statements) {
    const reply = await connection.readReply();
    const reason = whyInvalid(reply);
    if (reason === undefined && isUnchanged(statement, reply, readingOf(connection.parameters))) continue;
    omitted.push(`"${statement.name}": ${reason ?? 'its types or the interpretation of its text have changed'}`);
    closes.push(closeStatement(statement.name));
  }
  if (closes.length === 0) return omitted;
  connection.write(Buffer.concat([...closes, SYNC]));
  await connection.readReply();
  return omitted;
}

/** Returns the server's message if it has refused a statement for its text or the schema. Throws any other error. */
function whyInvalid(reply: readonly Buffer[]): string | undefined {
  const failure = reply.find(([type]) => type === Backend.error);
  const error = failure && readError(failure);
  if (error !== undefined && !/^(?:0A|2[26]|3[4F]|42)/.test(error.sqlstate)) throw error;
  return error?.message;
}

function isUnchanged(
  { parse, parameters, columns, ...statement }: Statement,
  reply: Buffer[],
  reading: string,
): boolean {
  if (statement.reading !== reading && /[\\\x80-\xff]/.test(parse.toString('latin1', 5))) return false;
  return reply.every((one) => {
    if (one[0] === Backend.parameterDescription) return parameters?.equals(one) !== false;
    const hasColumns = one[0] === Backend.rowDescription || one[0] === Backend.noData;
    return !hasColumns || columns === undefined || columnsOf(columns) === columnsOf(one);
  });
}

/**
 * Opens a block that has lost a conflict. With `isReported`, the router takes the error, so that the client finds the
 * block already failed. Only the extended protocol preserves the unnamed statement.
 */
export async function openFailedBlock(connection: NodeConnection, isReported: boolean): Promise<void> {
  const run = async (sql: string): Promise<boolean> => {
    const name = '_pgmm_router';
    const writer = new FrontendWriter().parse(name, sql).bindPortal('', name).execute().sync();
    connection.write(writer.closeStatement(name).sync().take());
    const reply = [...(await connection.readReply()), ...(await connection.readReply())];
    return reply.every(([type]) => type !== Backend.error);
  };
  if (!(await run(BEGIN))) throw new Error('could not begin a transaction');
  connection.write(routerMessage({ t: 'abort' }));
  if (isReported && (await run('SELECT'))) throw new Error('could not abort a transaction');
}
