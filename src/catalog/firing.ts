import type { ClientBase } from 'pg';
import { FIRING_ON_REPLAY } from './sql/fragments.ts';

/** A trigger or rule that would fire during replay, and so repeat its effects on every node. */
export interface FiringOnReplay {
  /** A description of the object, such as `trigger audit of table public.orders`. */
  readonly what: string;
  /** The fix: SQL that makes the trigger or rule fire only on the origin. */
  readonly cure: string;
}

/** Lists the triggers and rules that would fire during replay. The database need not belong to a cluster yet. */
export async function findFiringOnReplay(client: ClientBase): Promise<FiringOnReplay[]> {
  const { rows } = await client.query<FiringOnReplay>(FIRING_ON_REPLAY);
  // The administrator runs the fix directly on PostgreSQL, where the proxy's event triggers refuse schema statements.
  // Replica mode disables those triggers.
  return rows.map(({ what, cure }) => ({ what, cure: `SET session_replication_role = replica;  ${cure};` }));
}

/** A login event trigger (PostgreSQL 17 and later). `why` explains the problem, and `cure` is SQL that fixes it. */
export interface LoginTrigger {
  readonly why: string;
  readonly cure: string;
}

const LOGIN_TRIGGERS = `
SELECT pg_catalog.format(
    'event trigger %I fires on login: if it writes, no client can connect, because sessions begin read-only',
    e.evtname) AS why,
  pg_catalog.format('SET session_replication_role = replica;  ALTER EVENT TRIGGER %I DISABLE;', e.evtname) AS cure
FROM pg_catalog.pg_event_trigger e WHERE e.evtevent = 'login' AND e.evtenabled <> 'D' ORDER BY e.evtname`;

/** Lists the enabled login triggers. The proxy refuses to create them, but they may be older than the cluster. */
export async function findLoginTriggers(client: ClientBase): Promise<LoginTrigger[]> {
  return (await client.query<LoginTrigger>(LOGIN_TRIGGERS)).rows;
}
