// The statements that give a new connection the state of a session. They run with the client's own privileges.
import { setTimeout as sleep } from 'node:timers/promises';
import { PgError } from '../runtime/errors.ts';
import { literal, quote } from '../runtime/sql-text.ts';
import { queryMessage, SYNC } from '../session/backend/injected.ts';
import { readError } from '../wire/backend-messages.ts';
import { Backend } from '../wire/codes.ts';
import { FrontendWriter } from '../wire/frontend.ts';
import { routerMessage, type Description, type MovableState } from '../wire/router-messages.ts';
import { describeStatement } from '../wire/statement-messages.ts';
import { readingOf } from './core/client-output.ts';
import { OWN_NAME, placeholderFor } from './core/exchanges.ts';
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
export const unsuitable = (reason: string): PgError => new PgError('55000', reason);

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

/** Returns a new connection's state, or throws its obstacle. */
export function movableState({ state }: Description): MovableState {
  if (state.obstacle === undefined) return state;
  // The router's own statements call nothing that a schema change could affect.
  if (state.provisional !== undefined) return state.provisional;
  throw unsuitable(state.obstacle.slice(0, -1));
}

/** Restores and verifies the settings. `present` is the state of the new connection. */
export async function restoreSettings(
  connection: NodeConnection,
  { settings }: MovableState,
  present: MovableState,
): Promise<void> {
  const differing = (state: MovableState): string[] =>
    Object.keys(settings).filter((name) => state.settings[name] !== settings[name]);
  const names = differing(present);
  if (names.length === 0) return;
  const roles = ROLES.filter((name) => names.includes(name) || names.includes(ROLES[0]));
  const assignments = [...names.filter((name) => !ROLES.includes(name)), ...roles];
  await connection.query(assignments.map((name) => assignment(name, settings[name])).join('; '));
  const failed = differing(movableState(await describe(connection))).at(0);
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
 * Prepares the statements, and returns those that must wait for their next use: they are not valid under the session's
 * own role and search_path, or have other types there. The router would not see the use of a statement from PREPARE.
 */
export async function restoreStatements(
  connection: NodeConnection,
  commands: readonly string[],
  statements: readonly Statement[],
): Promise<Statement[]> {
  const reading = readingOf(connection.parameters);
  if (statements.some((one) => one.name !== '' && !readsTheSame(one, reading)))
    throw unsuitable('a statement was prepared under another client_encoding or standard_conforming_strings');
  const readable = statements.filter((one) => readsTheSame(one, reading));
  for (const command of commands) connection.write(queryMessage(Buffer.from(command, 'latin1')));
  for (const { name, parse } of readable) connection.write(Buffer.concat([parse, describeStatement(name), SYNC]));
  for (let left = commands.length; left > 0; left--) {
    const reason = whyInvalid(await connection.readReply());
    if (reason !== undefined) throw unsuitable(`a statement from PREPARE is not valid there: ${reason}`);
  }
  const deferred: Statement[] = [];
  for (const statement of readable) {
    const reply = await connection.readReply();
    if (whyInvalid(reply) !== undefined || !hasSameTypes(statement, reply)) deferred.push(statement);
  }
  if (deferred.length === 0) return deferred;
  connection.write(Buffer.concat([...deferred.flatMap(({ name }) => placeholderFor(name)), SYNC]));
  const failure = (await connection.readReply()).find(([type]) => type === Backend.error);
  if (failure !== undefined) throw readError(failure);
  return deferred;
}

const readsTheSame = ({ parse, reading }: Statement, present: string): boolean =>
  reading === present || !/[\\\x80-\xff]/.test(parse.toString('latin1', 5));

/** Returns the server's message if it has refused a statement for its text or the schema. Throws any other error. */
function whyInvalid(reply: readonly Buffer[]): string | undefined {
  const failure = reply.find(([type]) => type === Backend.error);
  const error = failure && readError(failure);
  if (error !== undefined && !/^(?:0A|2[26]|3[4F]|42)/.test(error.sqlstate)) throw error;
  return error?.message;
}

function hasSameTypes({ parameters, columns }: Statement, reply: readonly Buffer[]): boolean {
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
    const writer = new FrontendWriter().parse(OWN_NAME, sql).bindPortal('', OWN_NAME).execute().sync();
    connection.write(writer.closeStatement(OWN_NAME).sync().take());
    const reply = [...(await connection.readReply()), ...(await connection.readReply())];
    return reply.every(([type]) => type !== Backend.error);
  };
  if (!(await run(BEGIN))) throw new Error('could not begin a transaction');
  connection.write(routerMessage({ t: 'abort' }));
  if (isReported && (await run('SELECT'))) throw new Error('could not abort a transaction');
}
