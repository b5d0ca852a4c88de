import { join } from 'node:path';
import { CLIENT_PREPARED_GIDS } from '../../catalog/sql/fragments.ts';
import { parseGid } from '../../commit/gid.ts';
import { assumeBypasses, forgetBypasses, forgetRepairs, mayLackRepair } from '../../cluster/bypass-record.ts';
import { recordAdoption } from '../../cluster/early-writes.ts';
import {
  IdentityFile,
  knownLogs,
  validatePostgres,
  newIdentity,
  type Identity,
} from '../../cluster/identity/identity.ts';
import { SUPERSEDED } from '../../cluster/identity/peer-logs.ts';
import { firstDatabase } from '../../config/databases.ts';
import { isWitness, type Config } from '../../config/schema.ts';
import { nodeDisk } from '../../consensus/disk.ts';
import { copyName } from '../../features/reclone/logical-copy/names.ts';
import { connect } from '../../postgres/connect.ts';
import { forgetSlots } from '../../replication/slots/database-slots.ts';
import { chooseDatabases, findDatabases, type KnownDatabase } from '../../replication/databases/known-databases.ts';
import { LOG_OF_COPY, markPostgres, readPostgresIdentity } from '../../replication/postgres-identity.ts';
import { commandText, FENCED } from '../../runtime/command-text.ts';
import { lockDirectory } from '../../runtime/directory-lock.ts';
import { migrateDataDir } from '../../upgrade/data-dir/migrations.ts';
import { logIndex } from '../../runtime/ids.ts';
import { literal } from '../../runtime/sql-text.ts';
import { SavedSequencePositions } from '../../features/sequences/blocks/saved-positions.ts';
import { otherNodes } from '../parts.ts';
import { doubtBypasses, findDamaged, moveAside, recordsBypasses } from './damaged-files.ts';
import { inDatabase } from './own-connection.ts';

const APPLICATION_NAME = 'pgmm adopt';
/** The end of a log that no server can be ahead of. */
const ANY_INDEX = logIndex(Number.MAX_SAFE_INTEGER);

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
 * With `lostLog`, damaged files are moved aside, and the node gives up its voting right unless those files only record
 * bypasses. The proxy must be stopped. Returns lines that describe what was done.
 */
export async function adopt(config: Config, lostLog: boolean): Promise<string[]> {
  const release = lockDirectory(config.dataDir);
  try {
    migrateDataDir(config.dataDir);
    return await adoptLocked(config, lostLog, false, 'manual');
  } finally {
    release();
  }
}

/** Who has copied the data. */
type Copy = 'proxy' | 'manual';

/** Whose data a server has, and up to which log entry. */
interface ServerData {
  readonly node: number;
  readonly committed: number;
  /** The decision log from which the data descends; see cluster/core/lineage.ts. Undefined for a logical copy. */
  readonly ancestor: string | undefined;
  readonly description: string;
}

/** Like `adopt`, for a caller that already holds the lock on `data_dir`. A dry run needs no lock. */
export async function adoptLocked(
  config: Config,
  lostLog: boolean,
  dryRun = false,
  copy: Copy = 'proxy',
): Promise<string[]> {
  const { dataDir, node } = config;
  const damaged = lostLog ? await findDamaged(config) : [];
  const before = damaged.includes('identity.json') ? undefined : new IdentityFile(dataDir).current;
  const own = nextIdentity(config, before, lostLog);
  const server = isWitness(config) ? undefined : await examineServer(config, own);
  // Otherwise the proxy asks the other nodes, which may know newer logs than this one.
  const isOnlyJudge = !lostLog && otherNodes(config).length === 0;
  if (isOnlyJudge && server?.ancestor !== undefined && !knownLogs(own).includes(server.ancestor))
    throw new Error(`this PostgreSQL belongs to another cluster that is named "${own.cluster}"`);
  // Giving up the voting right can cost the cluster its majority, which an intact log does not justify.
  const keepsLog = server !== undefined && damaged.length > 0 && damaged.every(recordsBypasses);
  const source = keepsLog ? 'its present decision log and voting right' : (server?.description ?? 'a new decision log');
  if (dryRun)
    return [
      ...damaged.map((name) => `${join(dataDir, name)} is damaged, and would be moved aside`),
      `node ${node} would continue with ${source}`,
    ];
  // Files with votes are moved only after the node has given up its voting right. After a crash in between, it could
  // otherwise vote without them.
  const withVotes = damaged.filter((name) => name === 'raft' || name === 'referee.json');
  const others = damaged.filter((name) => !withVotes.some((one) => one === name));
  const databases = lostLog && server?.node === node ? (await readDatabases(config)).map(({ name }) => name) : [];
  const lines = await moveAside(config, others, databases);
  // If no file is damaged, `data_dir` was deleted or rolled back, together with its record of bypasses.
  if (databases.length > 0 && (damaged.length === 0 || damaged.some(recordsBypasses))) {
    doubtBypasses(dataDir, databases);
    lines.push(`it is no longer known whether writes have bypassed the proxy: later, run "${commandText('verify')}"`);
  }
  if (keepsLog) return [...lines, `node ${node} continues with ${source}`];
  if (server === undefined) await new IdentityFile(dataDir).save(own);
  else {
    const data = lostLog ? await dataAfterLostLog(config, server.node, before) : undefined;
    await adoptServer(config, { ...own, data }, server, copy);
  }
  lines.push(...(await moveAside(config, withVotes, databases)));
  if (lostLog) await nodeDisk.makeDirectory(join(dataDir, 'raft'));
  return [...lines, `node ${node} continues with ${source}`];
}

/** Returns the identity to save, which names no server yet. With `lostLog`, it has no voting right. */
function nextIdentity(config: Config, before: Identity | undefined, lostLog: boolean): Identity {
  const { dataDir, cluster, node } = config;
  if (before?.decided === SUPERSEDED) throw new Error(FENCED);
  if (before !== undefined && before.cluster !== cluster.name)
    throw new Error(`${dataDir} belongs to cluster "${before.cluster}"`);
  // Keep the recorded state of the peers' logs, which stays valid when this node's own log is lost.
  if (lostLog) return { ...newIdentity(cluster.name, node), peers: before?.peers ?? {} };
  if (isWitness(config)) throw new Error(`node ${node} is a witness: it has no data to adopt`);
  if (before === undefined)
    throw new Error(`there is no identity in ${dataDir}: if its decision log is lost, specify --lost-log`);
  return { ...before, postgres: null, data: undefined, isFirstCatchUp: undefined };
}

/** Returns the node whose data the server has. Throws if that data cannot be adopted. */
async function examineServer(config: Config, own: Identity): Promise<ServerData> {
  const found = await inDatabase(config, config.databases[0], readPostgresIdentity);
  const { mark, committed } = found;
  const marked = { ...found, mark: { ...own, node: config.node } };
  const refused = validatePostgres(own, false, marked, ANY_INDEX);
  if (refused !== undefined) throw new Error(refused.reason);
  if (mark === undefined)
    throw new Error(
      'this PostgreSQL has never been part of a cluster, or was loaded from a dump, so its data cannot be adopted: ' +
        `start the proxy, and copy another node's data with "${commandText('reclone')}"`,
    );
  if (mark.cluster !== own.cluster) throw new Error(`this PostgreSQL belongs to cluster "${mark.cluster}"`);
  const from = mark.node === config.node ? 'its own earlier data' : `a copy of node ${mark.node}`;
  const ancestor = mark.log === LOG_OF_COPY ? undefined : (mark.ancestor ?? mark.log);
  return { node: mark.node, committed, ancestor, description: `${from}, which has committed entry ${committed}` };
}

/**
 * Returns how far the data of node `from` can be trusted without the state in `data_dir`. If a donor's data lies beside
 * staging databases, a logical copy may have replaced only some of the databases.
 */
async function dataAfterLostLog(config: Config, from: number, before: Identity | undefined): Promise<Identity['data']> {
  if (from === config.node) {
    const found = await inDatabase(config, config.databases[0], readPostgresIdentity);
    const code = before && validatePostgres(before, false, found, ANY_INDEX)?.code;
    return code === 'went-back' || code === 'other-timeline' ? 'outdated' : 'unconfirmed';
  }
  const { present } = await inDatabase(config, config.databases[0], findDatabases);
  return present.some(({ name }) => name.endsWith(copyName(''))) ? 'outdated' : undefined;
}

/** Saves the identity, and marks the server as belonging to it. */
async function adoptServer(config: Config, identity: Identity, server: ServerData, copy: Copy): Promise<void> {
  const from = server.node;
  const sequences = await ownSequences(config);
  const mayDiffer = copy === 'manual' && mayLackRepair(config.dataDir, server.committed);
  if (from !== config.node) {
    await rollBackCopiedTransactions(config, from);
    await sequences.restore();
    forgetBypasses(config.dataDir);
    forgetSlots(config.dataDir);
  }
  recordAdoption(config.dataDir, server.committed, copy === 'manual' && from === config.node ? 'own' : copy);
  if (mayDiffer) assumeBypasses(config.dataDir, firstDatabase(config));
  else forgetRepairs(config.dataDir);
  await inDatabase(config, config.databases[0], async (client) => {
    await client.ask('BEGIN');
    await client.ask('SET LOCAL session_replication_role = replica');
    await markPostgres(client, { ...identity, ancestor: copy === 'manual' ? server.ancestor : undefined });
    await new IdentityFile(config.dataDir).save(identity);
    await client.ask('COMMIT');
  });
  await sequences.forget();
}

/** Whether the server is known to be this node's own, and not an older state of it. */
export async function hasCurrentData(config: Config): Promise<boolean> {
  const own = new IdentityFile(config.dataDir).current;
  if (own === undefined || own.data !== undefined || own.isFirstCatchUp === true) return false;
  const found = await inDatabase(config, config.databases[0], readPostgresIdentity);
  return validatePostgres(own, false, found, ANY_INDEX) === undefined;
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
