import pg from 'pg';
import { httpRequest } from '../http-request.ts';
import { ask, type NodeStatus } from './control.ts';
import { DevError, reason } from './dev-error.ts';
import type { PlaygroundDirectory } from './directory.ts';
import { poll } from './poll.ts';

const TABLE = 'pgmm_demo';
const RETURN_TIMEOUT_MS = 120_000;

/**
 * Writes on one node of a running playground and reads on another, kills a third node, and starts it again. Prints each
 * statement with its actual result, and stops at the first error.
 */
export async function demonstrate(
  directory: PlaygroundDirectory,
  print: (line: string) => void,
  signal: AbortSignal,
): Promise<void> {
  const { status } = await ask(directory, { command: 'status' });
  const nodes = status.nodes.filter(({ uri, isFollower }) => uri !== null && !isFollower);
  if (nodes.length < 3)
    throw new DevError(`--demo needs three nodes that accept writes, but there are ${nodes.length}`);
  const [first, second, third] = nodes;
  const run = async (node: NodeStatus, sql: string): Promise<void> => {
    print(`node ${node.id}> ${sql}`);
    for (const line of await resultOf(node, sql)) print(`  ${line}`);
  };
  const control = async (command: 'kill' | 'start'): Promise<void> => {
    print(`\n$ pgmm dev ${command} ${third.id}`);
    print(`  ${(await ask(directory, { command, node: third.id, what: 'both' })).text}`);
  };
  const read = `SELECT note FROM ${TABLE} ORDER BY id`;

  print('');
  await run(first, `CREATE TABLE IF NOT EXISTS ${TABLE} (id serial PRIMARY KEY, note text)`);
  await run(first, `INSERT INTO ${TABLE} (note) VALUES ('written on node ${first.id}')`);
  await run(second, read);
  await control('kill');
  await run(second, `INSERT INTO ${TABLE} (note) VALUES ('written without node ${third.id}')`);
  await control('start');
  await untilWritable(third, signal);
  print(`  node ${third.id} has caught up, and accepts writes`);
  await run(third, read);
}

/** Returns the values of a query's only column, or another statement's command tag and duration. */
async function resultOf({ id, uri }: NodeStatus, sql: string): Promise<string[]> {
  const client = new pg.Client({ connectionString: uri!, ssl: false });
  // A lost connection also rejects the query, which reports it.
  client.on('error', () => undefined);
  try {
    await client.connect();
    const began = performance.now();
    const { command, rowCount, rows } = await client.query<[string]>({ text: sql, rowMode: 'array' });
    if (command === 'SELECT') return rows.map(([value]) => value);
    const tag = command === 'INSERT' ? `INSERT 0 ${rowCount}` : 'CREATE TABLE';
    return [`${tag} (${Math.round(performance.now() - began)} ms)`];
  } catch (error) {
    throw new DevError(`the demonstration has failed on node ${id}: ${reason(error)}`);
  } finally {
    await client.end();
  }
}

async function untilWritable({ id, metrics }: NodeStatus, signal: AbortSignal): Promise<void> {
  const isReady = async (): Promise<boolean> =>
    (await httpRequest(new URL('/readyz', metrics), { signal: AbortSignal.timeout(2000) })).status === 200;
  await poll(`node ${id} accepts writes`, isReady, { timeoutMs: RETURN_TIMEOUT_MS, signal });
}
