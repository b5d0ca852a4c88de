// What ordinary transactions cost, in units that do not depend on the machine's speed.
import type pg from 'pg';
import { queryOnce } from './query-once.ts';
import type { RunningCluster } from './running-cluster.ts';
import { waitFor } from './wait-for.ts';
import { openClient } from './clients.ts';

export const NODES = [1, 2, 3];

export const SCHEMA = `CREATE TABLE account (id int PRIMARY KEY, n int); CREATE TABLE cart (LIKE account INCLUDING ALL);
  CREATE TABLE sale (id bigserial PRIMARY KEY, account int REFERENCES account); CREATE TABLE wide ();
  INSERT INTO account SELECT i, 0 FROM generate_series(0, 9) i; INSERT INTO cart TABLE account`;

let columns = 0;
const update = (table: string, id: number): string => `UPDATE ${table} SET n = n + 1 WHERE id = ${id}`;
const insert = (id: number): string => `INSERT INTO sale (account) VALUES (${id}) RETURNING id`;
const block = (...statements: string[]): string[] => ['BEGIN', ...statements, 'COMMIT'];

/** The statements of each transaction, for the client that uses the rows with this ID. */
const TRANSACTIONS = {
  read: (id: number) => [`SELECT n FROM account WHERE id = ${id}`],
  update: (id: number) => [update('account', id)],
  insert: (id: number) => [insert(id)],
  block: (id: number) => block(update('account', id)),
  checkout: (id: number) =>
    block(`SELECT FROM account WHERE id = ${id} FOR UPDATE`, insert(id), update('cart', id), update('account', id)),
  advisory: (id: number) => block(`SELECT pg_advisory_xact_lock(${id})`, update('account', id)),
  'add-column': () => [`ALTER TABLE wide ADD c${columns++} int`],
};

export type TransactionName = keyof typeof TRANSACTIONS;
export const TRANSACTION_NAMES = Object.keys(TRANSACTIONS) as TransactionName[];

export async function connect(uri: string): Promise<pg.Client> {
  return await openClient({ connectionString: uri, application_name: 'app' });
}

export async function run(client: pg.Client, name: TransactionName, id = 0): Promise<void> {
  for (const sql of TRANSACTIONS[name](id)) await client.query(sql);
}

/** Returns the sum of a node's series whose names and labels match, after `pgmm_`. */
export async function sumOf(cluster: RunningCluster, node: number, series: string): Promise<number> {
  const page = await (await fetch(cluster.node(node).metrics, { headers: { connection: 'close' } })).text();
  return [...page.matchAll(new RegExp(`^pgmm_${series} (.*)`, 'gm'))].reduce((sum, [, n]) => sum + Number(n), 0);
}

/** Writes on a node until it is the leader and holds the lease. */
export async function makeMainWriter(cluster: RunningCluster, node: number, client: pg.Client): Promise<void> {
  const errors: unknown[] = [];
  await waitFor(`node ${node} is the leader and the lease holder`, async () => {
    for (let count = 0; count < 20; count++) await run(client, 'update').catch((error: unknown) => errors.push(error));
    const writer = await fetch(new URL('/writer', cluster.node(node).metrics));
    return errors.length > 0 || (writer.ok && (await sumOf(cluster, node, 'log_leader')) === 1);
  });
  if (errors.length > 0) throw errors[0];
}

/** Makes the servers log what `countCosts` needs. */
export async function logStatements(cluster: RunningCluster): Promise<void> {
  const settings = [`log_line_prefix = '[%a] '`, 'log_statement = "all"'].map((one) => `ALTER SYSTEM SET ${one}`);
  for (const node of NODES)
    for (const sql of [...settings, 'SELECT pg_reload_conf()']) await queryOnce(cluster.node(node).postgresUri, sql);
}

/** Raft's messages include heartbeats, and one message can carry several entries. */
const MESSAGES = String.raw`peer_messages_total\{type="(?!raft"|beat"|proof"|report").*`;
/** The other connections of a proxy mostly work in the background. */
const STATEMENT = /^\[(?:app|pgmm (?:apply|committer|lock survey))\] LOG: {2}(?:statement|execute|fastpath)/gm;

/**
 * Counts the messages between all nodes, and the statements on node 1 and on node 2, for a client of node 1. Each count
 * is the least of several runs, because periodic work can add to it.
 */
export async function countCosts(
  cluster: RunningCluster,
  client: pg.Client,
  name: TransactionName,
): Promise<{ messages: number; origin: number; peer: number }> {
  const read = async (): Promise<number[]> => [
    (await Promise.all(NODES.map((node) => sumOf(cluster, node, MESSAGES)))).reduce((a, b) => a + b),
    ...[1, 2].map((node) => cluster.log(node, 'postgres').match(STATEMENT)?.length ?? 0),
  ];
  let least = [Infinity, Infinity, Infinity];
  for (let round = 0; round < 6; round++) {
    const before = await read();
    await run(client, name);
    least = (await read()).map((after, at) => Math.min(least[at], after - before[at]));
  }
  const [messages, origin, peer] = least;
  return { messages, origin, peer };
}
