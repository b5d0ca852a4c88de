// Reads a primary's physical standbys, and adapts synchronous_standby_names to them.
import type { ControlClient } from '../../postgres/control-client.ts';
import { literal, quote } from '../../runtime/sql-text.ts';

interface Standby {
  /** The application name, to which synchronous_standby_names refers. */
  readonly name: string;
  readonly address: string;
  readonly slot: string | null;
  readonly isCandidate: boolean;
}

export interface Senders {
  readonly standbys: readonly Standby[];
  /** The value of synchronous_standby_names. */
  readonly names: string;
  /** How many synchronous candidates can disconnect before commits wait. It is negative if they already do. */
  readonly spare: number;
}

/** A logical WAL sender has a database. pg_basebackup and pg_receivewal report no replay position. */
const SENDERS = `
SELECT r.application_name AS name, coalesce(pg_catalog.host(r.client_addr), 'this machine') AS address,
  s.slot_name AS slot, r.sync_priority > 0 AS "isCandidate", a.datid IS NULL AND r.replay_lsn IS NOT NULL AS replays
FROM pg_catalog.pg_stat_replication r JOIN pg_catalog.pg_stat_activity a USING (pid)
  LEFT JOIN pg_catalog.pg_replication_slots s ON s.active_pid = r.pid AND NOT s.temporary
ORDER BY 2, 1`;

export async function readSenders(client: ControlClient): Promise<Senders> {
  const { rows } = await client.ask<Standby & { replays: boolean }>(SENDERS);
  const setting = `SELECT pg_catalog.current_setting('synchronous_standby_names') AS names`;
  const [{ names }] = (await client.ask<{ names: string }>(setting)).rows;
  const required = names.trim() === '' ? 0 : Number(/^\s*(?:any|first)?\s*(\d+)\s*\(/i.exec(names)?.[1] ?? 1);
  const spare = rows.filter(({ isCandidate }) => isCandidate).length - required;
  return { standbys: rows.filter(({ replays }) => replays), names, spare };
}

/** Replaces `*`, which also matches the proxy's WAL senders, with the names of the connected standbys. */
export function withoutWildcard({ names, standbys }: Senders): string {
  const listed = [...new Set(standbys.map(({ name }) => quote(name)))].join(', ');
  return names.replaceAll(/"(?:[^"]|"")*"|\*/g, (word) => (listed !== '' && /^"?\*"?$/.test(word) ? listed : word));
}

export async function setSynchronousNames(client: ControlClient, names: string): Promise<void> {
  await client.ask(`ALTER SYSTEM SET synchronous_standby_names = ${literal(names)}`);
  await client.ask('SELECT pg_catalog.pg_reload_conf()');
}

/**
 * Empties synchronous_standby_names if commits would wait forever once `leaving` more candidates have disconnected.
 * Returns lines that describe the change.
 */
export async function stopWaitingForStandbys(client: ControlClient, leaving = 0): Promise<string[]> {
  const { names, spare } = await readSenders(client);
  if (names === '' || spare >= leaving) return [];
  await setSynchronousNames(client, '');
  return [`synchronous_standby_names is empty now, as too few standbys remain for ${literal(names)}`];
}
