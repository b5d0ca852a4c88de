import { CLIENTS_GIDS } from '../../catalog/sql/fragments.ts';
import { parseGid } from '../../commit/gid.ts';
import { forgetBypasses } from '../../cluster/bypass-record.ts';
import { IdentityFile, judgePostgres, newIdentity } from '../../cluster/identity/identity.ts';
import type { Config } from '../../config/schema.ts';
import { connect } from '../../postgres/connect.ts';
import { forgetSlots } from '../../replication/slots/database-slots.ts';
import { chooseDatabases, findDatabases, type KnownDatabase } from '../../replication/databases/known-databases.ts';
import { markPostgres, readPostgresIdentity } from '../../replication/postgres-identity.ts';
import { lockDirectory } from '../../runtime/directory-lock.ts';
import { logIndex } from '../../runtime/ids.ts';
import { literal } from '../../runtime/sql-text.ts';
import { OwnSequences } from '../../sequences/own-sequences.ts';

const APPLICATION_NAME = 'pgmm adopt';

/** These transactions are in no group. They would block the start of this node, which alone can end them. */
const MOVING_SEQUENCES = `
SELECT p.gid FROM pg_catalog.pg_prepared_xacts p
JOIN pg_catalog.pg_locks x ON x.transactionid = p.transaction AND x.pid IS NULL
JOIN pg_catalog.pg_locks l ON l.virtualtransaction = x.virtualtransaction
WHERE l.mode = 'ShareRowExclusiveLock' AND l.relation IN (SELECT seqrelid FROM pg_catalog.pg_sequence)
  OR l.mode = 'RowExclusiveLock' AND l.relation = pg_catalog.to_regclass('multimaster.sequence_run')`;

/**
 * An operator's word that this PostgreSQL, or an empty decision log, is from now on this node's; with the proxy
 * stopped. Gives what was done, as lines.
 */
export async function adopt(config: Config, lostLog: boolean, dryRun = false): Promise<string[]> {
  const release = lockDirectory(config.dataDir);
  try {
    return await takeIn(config, lostLog, dryRun);
  } finally {
    release();
  }
}

/** The same for a process that has `data_dir` for itself already. */
export async function takeIn(config: Config, lostLog: boolean, dryRun = false): Promise<string[]> {
  const file = new IdentityFile(config.dataDir);
  const before = file.current;
  if (before === undefined && !lostLog)
    throw new Error(`there is no identity in ${config.dataDir}: if its decision log is lost, specify --lost-log`);
  const { name } = config.cluster;
  // What is remembered of the others stays true.
  const fresh = { ...newIdentity(name, config.node), peers: before?.peers ?? {} };
  const identity = lostLog || before === undefined ? fresh : { ...before, postgres: null };
  const sequences = await ownSequences(config);
  const client = await connect(config, config.databases[0], APPLICATION_NAME);
  try {
    const found = await readPostgresIdentity(client);
    const marked = { ...found, mark: { cluster: name, node: config.node, log: identity.log } };
    const refused = judgePostgres(identity, false, marked, logIndex(Number.MAX_SAFE_INTEGER));
    if (refused !== undefined) throw new Error(refused.reason);
    if (found.mark === undefined)
      throw new Error('this PostgreSQL has never been part of a cluster, so its data cannot be adopted');
    if (found.mark.cluster !== name) throw new Error(`this PostgreSQL belongs to cluster "${found.mark.cluster}"`);
    const from = found.mark.node === config.node ? 'its own earlier data' : `a copy of node ${found.mark.node}`;
    if (dryRun)
      return [`node ${config.node} would continue with ${from}, which has committed entry ${found.committed}`];
    if (found.mark.node !== config.node) {
      await dropPrepared(config, found.mark.node);
      await sequences.goBeyond();
      forgetBypasses(config.dataDir);
      forgetSlots(config.dataDir);
    }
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
 * A copy has what was prepared on the other node at that moment. Of the transactions of others this node has voted for
 * none: what the log commits of them is fetched as a whole, and until then they would only stand in the way, of new
 * replication slots above all. The other node's own stay: the copy may have been made between two commits of a group,
 * of which the rest is to follow (docs/internals/groups.md). What its clients have prepared themselves is in no group,
 * and may stay for days: that goes too. So does a transaction that changes the other node's place in a sequence.
 */
async function dropPrepared(config: Config, copied: number): Promise<void> {
  for (const { name: database } of await readDatabases(config)) {
    const client = await connect(config, database, APPLICATION_NAME);
    try {
      const { rows } = await client.ask<{ gid: string }>(
        'SELECT gid FROM pg_catalog.pg_prepared_xacts WHERE database = pg_catalog.current_database()',
      );
      const alone = new Set<string>();
      for (const sql of [CLIENTS_GIDS, MOVING_SEQUENCES])
        for (const { gid } of (await client.ask<{ gid: string }>(sql)).rows) alone.add(gid);
      for (const { gid } of rows) {
        const name = parseGid(gid);
        if (name?.cluster === config.cluster.name && (name.node !== copied || alone.has(gid)))
          await client.ask(`ROLLBACK PREPARED ${literal(gid)}`);
      }
    } finally {
      await client.end();
    }
  }
}

/** Those of the cluster, as this node's PostgreSQL has them now. */
export async function readDatabases(config: Config): Promise<readonly KnownDatabase[]> {
  const client = await connect(config, config.databases[0], APPLICATION_NAME);
  try {
    return chooseDatabases(await findDatabases(client), config.databases);
  } finally {
    await client.end();
  }
}

export async function ownSequences(config: Config): Promise<OwnSequences> {
  const { dataDir, node } = config;
  return new OwnSequences({ dataDir, node, databases: await readDatabases(config) }, (name) =>
    connect(config, name, APPLICATION_NAME),
  );
}
