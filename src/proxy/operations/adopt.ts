import { CLIENT_PREPARED_GIDS } from '../../catalog/sql/fragments.ts';
import { parseGid } from '../../commit/gid.ts';
import { forgetBypasses } from '../../cluster/bypass-record.ts';
import { forgetFirstCopy } from '../../cluster/early-writes.ts';
import { IdentityFile, validatePostgres, newIdentity } from '../../cluster/identity/identity.ts';
import type { Config } from '../../config/schema.ts';
import { connect } from '../../postgres/connect.ts';
import { forgetSlots } from '../../replication/slots/database-slots.ts';
import { chooseDatabases, findDatabases, type KnownDatabase } from '../../replication/databases/known-databases.ts';
import { markPostgres, readPostgresIdentity } from '../../replication/postgres-identity.ts';
import { lockDirectory } from '../../runtime/directory-lock.ts';
import { logIndex } from '../../runtime/ids.ts';
import { literal } from '../../runtime/sql-text.ts';
import { SavedSequencePositions } from '../../sequences/saved-positions.ts';

const APPLICATION_NAME = 'pgmm adopt';

/**
 * Selects the prepared transactions that change a sequence's position, so that they can be rolled back. Otherwise
 * startup would wait forever for their locks, because the node can end them only after it has started. The rollback
 * cannot leave a group half committed, because these transactions never belong to a group.
 */
const MOVING_SEQUENCES = `
SELECT p.gid FROM pg_catalog.pg_prepared_xacts p
JOIN pg_catalog.pg_locks x ON x.transactionid = p.transaction AND x.pid IS NULL
JOIN pg_catalog.pg_locks l ON l.virtualtransaction = x.virtualtransaction
WHERE l.mode = 'ShareRowExclusiveLock' AND l.relation IN (SELECT seqrelid FROM pg_catalog.pg_sequence)
  OR l.mode = 'RowExclusiveLock' AND l.relation = pg_catalog.to_regclass('multimaster.sequence_run')`;

/**
 * Implements `pgmm adopt`: records, on the operator's authority, that the local PostgreSQL data belongs to this node.
 * With `lostLog`, the node also starts over with an empty decision log. The proxy must be stopped. Returns lines that
 * describe what was done.
 */
export async function adopt(config: Config, lostLog: boolean, dryRun = false): Promise<string[]> {
  const release = lockDirectory(config.dataDir);
  try {
    return await adoptLocked(config, lostLog, dryRun);
  } finally {
    release();
  }
}

/** Like `adopt`, for a caller that already holds the lock on `data_dir`. */
export async function adoptLocked(config: Config, lostLog: boolean, dryRun = false): Promise<string[]> {
  const file = new IdentityFile(config.dataDir);
  const before = file.current;
  if (before === undefined && !lostLog)
    throw new Error(`there is no identity in ${config.dataDir}: if its decision log is lost, specify --lost-log`);
  const { name } = config.cluster;
  // Keep the recorded state of the peers' logs, which stays valid when this node's own log is lost.
  const fresh = { ...newIdentity(name, config.node), peers: before?.peers ?? {} };
  const identity = lostLog || before === undefined ? fresh : { ...before, postgres: null };
  const sequences = await ownSequences(config);
  const client = await connect(config, config.databases[0], APPLICATION_NAME);
  try {
    const found = await readPostgresIdentity(client);
    const marked = { ...found, mark: { cluster: name, node: config.node, log: identity.log } };
    const refused = validatePostgres(identity, false, marked, logIndex(Number.MAX_SAFE_INTEGER));
    if (refused !== undefined) throw new Error(refused.reason);
    if (found.mark === undefined)
      throw new Error('this PostgreSQL has never been part of a cluster, so its data cannot be adopted');
    if (found.mark.cluster !== name) throw new Error(`this PostgreSQL belongs to cluster "${found.mark.cluster}"`);
    const from = found.mark.node === config.node ? 'its own earlier data' : `a copy of node ${found.mark.node}`;
    if (dryRun)
      return [`node ${config.node} would continue with ${from}, which has committed entry ${found.committed}`];
    if (found.mark.node !== config.node) {
      await rollBackCopiedTransactions(config, found.mark.node);
      await sequences.restore();
      forgetBypasses(config.dataDir);
      forgetSlots(config.dataDir);
    }
    await forgetFirstCopy(config.dataDir);
    await client.ask('BEGIN');
    await client.ask('SET LOCAL session_replication_role = replica');
    await markPostgres(client, marked.mark);
    await file.save(identity);
    await client.ask('COMMIT');
    await sequences.forget();
    return [`node ${config.node} continues with ${from}, which has committed entry ${found.committed}`];
  } finally {
    await client.end();
  }
}

/**
 * Rolls back prepared transactions that came with a copy of a donor's data. `copied` is the donor's node ID.
 *
 * Transactions that did not originate on the donor are rolled back. This node has voted for none of them, and catch-up
 * fetches them again if they commit. Meanwhile they would only block other work, above all the creation of replication
 * slots.
 *
 * The donor's own transactions stay prepared. The copy may contain a group that is only partly committed, and the rest
 * of that group must be committed too (docs/internals/groups.md). Two kinds are never in a group, and are rolled back:
 *
 * - client-prepared transactions, which can stay open for days;
 * - transactions that change the donor's position in a sequence.
 */
async function rollBackCopiedTransactions(config: Config, copied: number): Promise<void> {
  for (const { name: database } of await readDatabases(config)) {
    const client = await connect(config, database, APPLICATION_NAME);
    try {
      const { rows } = await client.ask<{ gid: string }>(
        'SELECT gid FROM pg_catalog.pg_prepared_xacts WHERE database = pg_catalog.current_database()',
      );
      const ungrouped = new Set<string>();
      for (const sql of [CLIENT_PREPARED_GIDS, MOVING_SEQUENCES])
        for (const { gid } of (await client.ask<{ gid: string }>(sql)).rows) ungrouped.add(gid);
      for (const { gid } of rows) {
        const name = parseGid(gid);
        if (name?.cluster === config.cluster.name && (name.node !== copied || ungrouped.has(gid)))
          await client.ask(`ROLLBACK PREPARED ${literal(gid)}`);
      }
    } finally {
      await client.end();
    }
  }
}

/** Reads the current list of replicated databases from this node's PostgreSQL. */
export async function readDatabases(config: Config): Promise<readonly KnownDatabase[]> {
  const client = await connect(config, config.databases[0], APPLICATION_NAME);
  try {
    return chooseDatabases(await findDatabases(client), config.databases);
  } finally {
    await client.end();
  }
}

export async function ownSequences(config: Config): Promise<SavedSequencePositions> {
  const { dataDir, node } = config;
  return new SavedSequencePositions({ dataDir, node, databases: await readDatabases(config) }, (name) =>
    connect(config, name, APPLICATION_NAME),
  );
}
