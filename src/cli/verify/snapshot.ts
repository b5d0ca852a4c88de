import { setTimeout as sleep } from 'node:timers/promises';
import type pg from 'pg';
import { LosslessClient } from '../../postgres/encoding/lossless-client.ts';
import { CommitProgress } from '../../commit/core/commit-progress.ts';
import { errorCode } from '../../postgres/errors.ts';
import { OWN_SEARCH_PATH } from '../../postgres/own-session.ts';
import { positionsByLanes, toIndex } from '../../replication/commit/commit-origins.ts';
import { failureAt } from './targets.ts';
import type { Target } from './targets.ts';

/** An open REPEATABLE READ transaction on one node. */
export interface Snapshot {
  readonly name: string;
  readonly client: pg.Client;
  /** The log entries that the node has committed in any database, according to its replication origins. */
  readonly committed: CommitProgress;
  /** A second connection, outside a transaction, which sees the catalogs as they are now. */
  readonly second: pg.Client;
  /** The SQL that opens a writable transaction with the same snapshot. */
  readonly beginCopy: string;
}

/**
 * These settings make the text form of values independent of the configuration of the server and the role. Constraint
 * exclusion is off because it would call users' functions in CHECK constraints and partition keys.
 */
const SETTINGS = `
SET LOCAL TimeZone = 'UTC'; SET LOCAL DateStyle = 'ISO, YMD';
SET LOCAL IntervalStyle = 'postgres'; SET LOCAL extra_float_digits = 1; SET LOCAL bytea_output = 'hex';
SET LOCAL lc_monetary = 'C'; SET LOCAL xmlbinary = 'base64'; SET LOCAL row_security = off;
SET LOCAL statement_timeout = 0; SET LOCAL lock_timeout = '30s'; SET LOCAL quote_all_identifiers = off;
SET LOCAL constraint_exclusion = off`;

const COMMITTED = `
SELECT external_id AS name, remote_lsn::text AS lsn FROM pg_catalog.pg_replication_origin_status
WHERE external_id LIKE 'pgmm\\_commit\\_%'`;

/** A connection of `verify` was terminated. A proxy does this when the connection's lock blocks a replay. */
export class Interrupted extends Error {
  override readonly name = 'Interrupted';
}

/**
 * The clients that have lost their connection. A query on such a client fails without an SQLSTATE, so the error alone
 * does not show the cause.
 */
const lost = new WeakSet<pg.Client>();

/**
 * Returns an `Interrupted` error if a connection was terminated, so that `verify` retries. Otherwise returns `cause`.
 */
export function explainFailure(snapshots: readonly Snapshot[], cause: unknown): unknown {
  const isLost = snapshots.some(({ client, second }) => lost.has(client) || lost.has(second));
  if (!isLost && errorCode(cause) !== '57P01') return cause;
  const reason = 'a connection was terminated, as when a schema change needs a table that is being compared';
  return new Interrupted(`${reason}: run this command again`, { cause });
}

/**
 * Opens a snapshot on every node, and retries for up to `waitMs` until all are at the same log index. On a busy
 * cluster, this succeeds only during a pause in the writes.
 */
export async function openSnapshots(targets: readonly Target[], database: string, waitMs: number): Promise<Snapshot[]> {
  const clients: pg.Client[] = [];
  try {
    for (const target of [...targets, ...targets]) {
      const client = new LosslessClient({ ...target.connection(database), application_name: 'pgmm verify' });
      client.on('error', () => lost.add(client));
      clients.push(client);
      await connect(client, target, database);
      await client.query(`SET search_path = ${OWN_SEARCH_PATH}; SET default_transaction_isolation = 'read committed'`);
    }
    const deadline = Date.now() + waitMs;
    for (;;) {
      const snapshots = await Promise.all(
        targets.map(({ name }, index) => open(name, clients[index], clients[targets.length + index])),
      );
      if (agree(snapshots) || Date.now() >= deadline) return snapshots;
      await Promise.all(snapshots.map(({ client }) => client.query('ROLLBACK')));
      await sleep(100);
    }
  } catch (error) {
    await Promise.all(clients.map((client) => client.end().catch(() => undefined)));
    throw error;
  }
}

export async function closeSnapshots(snapshots: readonly Snapshot[]): Promise<void> {
  const clients = snapshots.flatMap(({ client, second }) => [client, second]);
  await Promise.all(clients.map((client) => client.end().catch(() => undefined)));
}

/** Whether all nodes have committed up to the same log index. */
export function agree(snapshots: readonly Snapshot[]): boolean {
  return new Set(snapshots.map(({ committed }) => describeCommitted(committed))).size <= 1;
}

export function describeCommitted({ contiguous, highest }: CommitProgress): string {
  if (highest === 0) return 'nothing';
  return highest === contiguous
    ? `up to ${contiguous}`
    : `up to ${contiguous}, and some later entries up to ${highest}`;
}

async function connect(client: pg.Client, target: Target, database: string): Promise<void> {
  try {
    await client.connect();
  } catch (error) {
    throw failureAt(target, database, error);
  }
}

async function open(name: string, client: pg.Client, second: pg.Client): Promise<Snapshot> {
  await client.query(`BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY; ${SETTINGS}`);
  // The first query takes the snapshot.
  const { rows } = await client.query<{ name: string; lsn: string }>(COMMITTED);
  const positions = positionsByLanes(rows.map((row) => [row.name, toIndex(row.lsn)]));
  const [{ id }] = (await client.query<{ id: string }>('SELECT pg_export_snapshot() AS id')).rows;
  const beginCopy = `BEGIN ISOLATION LEVEL REPEATABLE READ READ WRITE; SET TRANSACTION SNAPSHOT '${id}'; ${SETTINGS}`;
  return { name, client, committed: new CommitProgress([...positions.values()]), second, beginCopy };
}
