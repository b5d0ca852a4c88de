import type { ClientBase } from 'pg';
import { FIRING_ON_REPLAY } from './sql/fragments.ts';

/** A trigger or rule that fires where another node's transaction is replayed. */
export interface FiringOnReplay {
  /** Such as `trigger audit of table public.orders`. */
  readonly what: string;
  /** Makes it fire where the client's own statement runs, and there only. */
  readonly cure: string;
}

/** What there is of that in a database that is to be, or is, one of a cluster. */
export async function findFiringOnReplay(client: ClientBase): Promise<FiringOnReplay[]> {
  const { rows } = await client.query<FiringOnReplay>(FIRING_ON_REPLAY);
  // The event triggers that refuse schema statements past the proxy don't fire in such a session.
  return rows.map(({ what, cure }) => ({ what, cure: `SET session_replication_role = replica;  ${cure};` }));
}

/** An event trigger on login, which PostgreSQL has from 17 on. */
export interface LoginTrigger {
  readonly why: string;
  readonly cure: string;
}

const LOGIN_TRIGGERS = `
SELECT pg_catalog.format('event trigger %I fires on login: where it writes nobody can connect, as sessions begin read-only', e.evtname) AS why,
  pg_catalog.format('SET session_replication_role = replica;  ALTER EVENT TRIGGER %I DISABLE;', e.evtname) AS cure
FROM pg_catalog.pg_event_trigger e WHERE e.evtevent = 'login' AND e.evtenabled <> 'D' ORDER BY e.evtname`;

/** Those that were there before the database was the cluster's; through a proxy none can be made. */
export async function findLoginTriggers(client: ClientBase): Promise<LoginTrigger[]> {
  return (await client.query<LoginTrigger>(LOGIN_TRIGGERS)).rows;
}
