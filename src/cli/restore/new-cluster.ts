import { hasOwnTable } from '../../catalog/own-schema.ts';
import { firstDatabase } from '../../config/databases.ts';
import type { Config } from '../../config/schema.ts';
import { readDatabases } from '../../proxy/operations/adopt.ts';
import { inDatabase } from '../../proxy/operations/own-connection.ts';
import { dataNodes } from '../../proxy/parts.ts';
import { endPrepared, findPrepared } from '../../proxy/operations/prepared.ts';
import type { Print } from '../progress.ts';
import type { Restoration } from './recovery.ts';

const LOCAL = 'SET session_replication_role = replica; SET synchronous_commit = on; SET search_path = pg_catalog;';

/**
 * Detaches the server from the former decision log. Drops the replication origins that store positions in that log, and
 * deletes the row that names the log. Replication origins that only identify databases are kept
 * (replication/databases/known-databases.ts).
 */
const FORGET_LOG = `
SELECT pg_replication_origin_drop(roname) FROM pg_replication_origin WHERE roname ~ '^pgmm_(commit|apply|lanes)_';
DELETE FROM multimaster.membership`;

/**
 * Returns SQL that allocates a new range of values (a sequence block) to each node, for every sequence. The old blocks
 * cannot be reused, because a backup of one node does not show which values the other nodes had issued. They are
 * retired by assigning them to node 0, a placeholder that never issues values.
 *
 * The SQL is deterministic, so every restored node computes the same blocks. It commits at intervals, because the lock
 * table may not have room for all sequences, and must therefore be sent as a query of its own.
 */
const reallocateSequences = (nodes: readonly number[]): string => `
DO $do$
DECLARE
  relation regclass;
  id integer;
  visited integer := 0;
BEGIN
  IF NOT ${hasOwnTable('sequence_block')} THEN RETURN; END IF;
  FOR relation IN
    SELECT b.sequence FROM multimaster.sequence_block b JOIN pg_class c ON c.oid = b.sequence
    WHERE b.node = 0 AND NOT EXISTS (SELECT FROM multimaster.sequence k WHERE k.sequence = b.sequence)
  LOOP
    visited := visited + 1;
    IF visited % 50 = 0 THEN COMMIT; END IF;
    CONTINUE WHEN multimaster.free_values(relation, 1) IS NULL;
    UPDATE multimaster.sequence_block
    SET held = (SELECT range_agg(b.held) FROM multimaster.sequence_block b WHERE b.sequence = relation)
    WHERE sequence = relation AND node = 0;
    DELETE FROM multimaster.sequence_block WHERE sequence = relation AND node <> 0;
    FOREACH id IN ARRAY ARRAY[${nodes.join(', ')}] LOOP
      INSERT INTO multimaster.sequence_block VALUES (relation, id,
        coalesce(nummultirange(multimaster.free_values(relation, multimaster.block_length(relation, 0))), '{}'), false);
    END LOOP;
    PERFORM multimaster.adopt_sequence(relation);
  END LOOP;
END $do$`;

/** Finishes a recovered server's prepared transactions, and detaches the server from the former decision log. */
export async function prepareNewCluster(config: Config, restoration: Restoration, print: Print): Promise<void> {
  await finishPrepared(config, restoration, print);
  const nodes = dataNodes(config).map(({ id }) => id);
  await forgetLog(config, nodes);
}

/** Commits the prepared transactions up to the recovery target, and rolls back the others. */
export async function finishPrepared(config: Config, { backup, plan }: Restoration, print: Print): Promise<void> {
  const { toCommit, index } = plan;
  const prepared = await findPrepared(config, backup.cluster);
  const lacking = toCommit.find((gid) => !prepared.some((one) => one.gid === gid));
  if (lacking !== undefined)
    throw new Error(`node ${backup.node} had passed entry ${index} before it had ${lacking}: choose an earlier entry`);
  await endPrepared(config, prepared, toCommit);
  print(`prepared transactions: ${toCommit.length} committed, ${prepared.length - toCommit.length} rolled back`);
}

/** Removes the server's references to the former decision log, and allocates new sequence blocks to the nodes `ids`. */
export async function forgetLog(config: Config, ids: readonly number[]): Promise<void> {
  const nodes = ids.toSorted((a, b) => a - b);
  for (const { name } of await readDatabases(config))
    await inDatabase(config, name, async (client) => {
      await client.ask(LOCAL);
      await client.ask(reallocateSequences(nodes));
    });
  await inDatabase(config, firstDatabase(config), (client) => client.ask(LOCAL + FORGET_LOG));
}
