import type { Difference } from './report.ts';
import { agree, describeCommitted } from './snapshot.ts';
import type { Snapshot } from './snapshot.ts';
import { byNode } from './tables.ts';

/**
 * The extra lag in bytes that is tolerated on top of --max-slot-lag. The proxy stops reading the replication slot of an
 * idle database (replication/decode/live-reader.ts), so some lag is normal. The first database gets no extra allowance,
 * because its slot is always read.
 */
const IDLE_SLOT_LAG = 1024 ** 3;

/**
 * Reports conditions that an idle cluster should not have: prepared transactions, lagging slots, and nodes that have
 * committed less than others.
 */
export async function checkState(
  snapshots: readonly Snapshot[],
  maxSlotLag: number,
  first: string,
): Promise<Difference[]> {
  const differences: Difference[] = [];
  if (!agree(snapshots)) {
    const nodes = byNode(snapshots, ({ committed }) => describeCommitted(committed));
    differences.push({ kind: 'commit index', object: 'how far each node has committed', nodes });
  }
  for (const { name, client } of snapshots) {
    const prepared = await client.query<{ gid: string; database: string; age: string }>(
      `SELECT gid, database, date_trunc('second', clock_timestamp() - prepared)::text AS age
       FROM pg_prepared_xacts WHERE gid LIKE 'pgmm:%' ORDER BY prepared`,
    );
    for (const { gid, database, age } of prepared.rows) {
      differences.push({ kind: 'prepared', database, object: gid, nodes: { [name]: `prepared for ${age}` } });
    }
    const slots = await client.query<{ slot: string; lag: string; active: boolean }>(
      `SELECT slot_name AS slot, active, pg_current_wal_lsn() - confirmed_flush_lsn AS lag FROM pg_replication_slots
       WHERE slot_name LIKE 'pgmm%' AND slot_name NOT LIKE 'pgmm_history%' AND slot_type = 'logical'
         AND pg_current_wal_lsn() - confirmed_flush_lsn > $1::int8 + CASE database WHEN $3 THEN 0 ELSE $2::int8 END`,
      [maxSlotLag, IDLE_SLOT_LAG, first],
    );
    for (const { slot, lag, active } of slots.rows) {
      const value = `${lag} bytes behind, ${active ? 'in use' : 'not in use'}`;
      differences.push({ kind: 'slot', object: `slot ${slot}`, nodes: { [name]: value } });
    }
  }
  return differences;
}
