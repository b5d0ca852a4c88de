import { dirname, join } from 'node:path';
import * as z from 'zod';
import { hasOwnTable } from '../../../catalog/own-schema.ts';
import type { ControlClient } from '../../../postgres/control-client.ts';
import type { KnownDatabase } from '../../../replication/databases/known-databases.ts';
import { removeDurably, replaceDurably } from '../../../runtime/durable-file.ts';
import { readStateFile } from '../../../runtime/state-file.ts';

const FILE = 'sequences.json';

export const readSavedPositions = (dataDir: string): SavedPositions =>
  readStateFile(join(dataDir, FILE), FILE_SCHEMA) ?? {};

/**
 * Preserves this node's sequence positions across a reclone. Positions are not replicated, and each node takes values
 * from its own blocks (upgrade/postgres/sequence-blocks/blocks.sql), so the donor's data does not show how far this node had got.
 * The positions are saved before the old data is replaced, and applied to the copy before the node uses it.
 */
export class SavedSequencePositions {
  readonly #file: string;
  readonly #databases: readonly KnownDatabase[];
  readonly #node: number;
  readonly #connect: (database: string) => Promise<ControlClient>;

  /** `connect` connects to this node's server, both before and after a reclone has replaced its data. */
  constructor(
    { dataDir, databases, node }: { dataDir: string; databases: readonly KnownDatabase[]; node: number },
    connect: (database: string) => Promise<ControlClient>,
  ) {
    this.#file = join(dataDir, FILE);
    this.#databases = databases;
    this.#node = node;
    this.#connect = connect;
  }

  /**
   * Saves the current positions of the sequences. The proxy must not be running. A saved position is never moved back,
   * because this call may be a retry that already sees the donor's data.
   *
   * `isCurrent` is false if the server may have been rolled back. Its positions in sequence blocks are then omitted,
   * because the node may have returned the values that follow. Without a position, a sequence continues in a new block.
   */
  async save(isCurrent = true): Promise<void> {
    const saved = this.#read();
    for (const { key, name: database } of this.#databases) {
      const reached = (saved[key] ??= {});
      await this.#withClient(database, async (client) => {
        if (!(await this.#isOwn(client))) return;
        const query = isCurrent ? SEQUENCES : INTERLEAVED_SEQUENCES;
        for (const { oid, name, ascending } of (await client.ask<FoundSequence>(query)).rows) {
          const [{ last }] = (await client.ask<{ last: string | null }>(LAST_VALUE, [oid])).rows;
          if (last !== null) reached[name] = further({ last, ascending }, reached[name]);
        }
      });
      // Save after each database, because the next database may be unreachable.
      await replaceDurably(this.#file, `${JSON.stringify(saved)}\n`);
    }
  }

  /** Advances the copy's sequences to the saved positions. It is idempotent. */
  async restore(): Promise<void> {
    const saved = this.#read();
    for (const { key, name: database } of this.#databases) {
      const reached = Object.entries(saved[key] ?? {});
      if (reached.length === 0) continue;
      await this.#withClient(database, async (client) => {
        await client.ask('SET session_replication_role = replica');
        await client.ask('SET synchronous_commit = on');
        // In an interleaved sequence, each node owns every Nth value, so after setval() the sequence must be aligned to
        // a value that this node owns. Skip that if the database still has the donor's node ID, because the proxy then
        // aligns all sequences at startup.
        const isAligned = await this.#isOwn(client);
        const { rows } = await client.ask<{ found: boolean }>(`SELECT ${hasOwnTable('sequence_block')} AS found`);
        for (const [name, position] of reached) {
          const isInBlocks = rows[0].found && (await this.#restoreInBlock(client, name, position));
          if (!isInBlocks) await advance(client, name, position, isAligned);
        }
      });
    }
  }

  /**
   * Restores the position of a sequence that uses sequence blocks. The position is set only if it lies in a block that
   * the copied data shows as used by this node.
   *
   * Returns whether the sequence uses blocks. Sequences from older versions may still interleave the nodes' values.
   */
  async #restoreInBlock(client: ControlClient, name: string, { last, ascending }: Position): Promise<boolean> {
    const { rows } = await client.ask<{ own: boolean }>(
      `SELECT b.node = $2 AND b.used AND b.held @> $3::pg_catalog.numeric AS own FROM multimaster.sequence_block b
       WHERE b.sequence = pg_catalog.to_regclass($1)
         AND NOT EXISTS (SELECT FROM multimaster.sequence k WHERE k.sequence = b.sequence)`,
      [name, this.#node, ascending ? last : (-BigInt(last)).toString()],
    );
    if (rows.some(({ own }) => own))
      await client.ask('SELECT pg_catalog.setval($1::pg_catalog.regclass, $2, true)', [name, last]);
    return rows.length > 0;
  }

  async forget(): Promise<void> {
    await removeDurably(this.#file);
  }

  /** Whether schema multimaster in the database has this node's ID. False if the database was never in a cluster. */
  async #isOwn(client: ControlClient): Promise<boolean> {
    const found = await client.ask(`SELECT WHERE ${hasOwnTable('installation')}`);
    if (found.rowCount === 0) return false;
    return (await client.ask('SELECT FROM multimaster.installation WHERE node_id = $1', [this.#node])).rowCount === 1;
  }

  async #withClient(database: string, work: (client: ControlClient) => Promise<void>): Promise<void> {
    const client = await this.#connect(database);
    client.on('error', () => undefined);
    try {
      await work(client);
    } finally {
      await client.end();
    }
  }

  #read(): SavedPositions {
    return readSavedPositions(dirname(this.#file));
  }
}

const POSITION_SCHEMA = z.object({ last: z.string().regex(/^-?\d+$/), ascending: z.boolean() });
const FILE_SCHEMA = z.record(z.string(), z.record(z.string(), POSITION_SCHEMA));
type Position = z.infer<typeof POSITION_SCHEMA>;
/** The saved positions, by database key and sequence name. */
type SavedPositions = z.infer<typeof FILE_SCHEMA>;

interface FoundSequence {
  readonly oid: number;
  readonly name: string;
  readonly ascending: boolean;
}

/** Lists the sequences whose positions are saved. CYCLE sequences are omitted: they repeat values anyway. */
const SEQUENCES = `
SELECT c.oid, pg_catalog.format('%I.%I', n.nspname, c.relname) AS name, s.seqincrement > 0 AS ascending
FROM pg_catalog.pg_sequence s
JOIN pg_catalog.pg_class c ON c.oid = s.seqrelid JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
WHERE c.relpersistence <> 't' AND c.oid >= 16384 AND n.nspname <> 'multimaster' AND n.nspname NOT LIKE 'pg\\_temp\\_%'
  AND NOT s.seqcycle`;
const INTERLEAVED_SEQUENCES = `${SEQUENCES} AND c.oid IN (SELECT k.sequence FROM multimaster.sequence k)`;

/** Reads the position of one sequence; null if it is unused. A query for all sequences would lock them all at once. */
const LAST_VALUE = 'SELECT pg_catalog.pg_sequence_last_value($1::pg_catalog.oid)::pg_catalog.text AS last';

function further(a: Position, b: Position | undefined): Position {
  return b === undefined || (a.ascending ? BigInt(a.last) > BigInt(b.last) : BigInt(a.last) < BigInt(b.last)) ? a : b;
}

async function advance(client: ControlClient, name: string, { last, ascending }: Position, align: boolean) {
  const { rows } = await client.ask<{ low: string; high: string; as_noted: boolean }>(
    `SELECT s.seqmin::pg_catalog.text AS low, s.seqmax::pg_catalog.text AS high,
       (s.seqincrement > 0) = $2 AND NOT s.seqcycle AS as_noted
     FROM pg_catalog.pg_sequence s WHERE s.seqrelid = pg_catalog.to_regclass($1)`,
    [name, ascending],
  );
  const found = rows.at(0);
  if (found?.as_noted !== true) return;
  const sign = ascending ? 1n : -1n;
  const current = (
    await client.ask<{ last: string; used: boolean }>(
      `SELECT last_value::pg_catalog.text AS last, is_called AS used FROM ${name}`,
    )
  ).rows[0];
  const ahead = sign * (BigInt(last) - BigInt(current.last));
  if (ahead < 0n || (ahead === 0n && current.used)) return;
  // Clamp the position to the sequence's bounds. If it was beyond the end, the next nextval() reports exhaustion.
  const [low, high] = [BigInt(found.low), BigInt(found.high)];
  const value = BigInt(last) < low ? low : BigInt(last) > high ? high : BigInt(last);
  await client.ask('SELECT pg_catalog.setval($1::pg_catalog.regclass, $2, true)', [name, value.toString()]);
  if (align) await client.ask('SELECT multimaster.align_sequence($1::pg_catalog.regclass)', [name]);
}
