import { namedDatabases } from '../../config/databases.ts';
import type { Config } from '../../config/schema.ts';

/** How much of PostgreSQL's limited resources a node needs. */
export interface Needs {
  /** One of every client here, and what the apply sessions have prepared. */
  readonly preparedTransactions: number;
  /** Every client of every node committing at once. */
  readonly preparedTransactionsAtMost: number;
  readonly walSenders: number;
  readonly replicationSlots: number;
  readonly replicationOrigins: number;
  readonly connections: number;
  /** What one more database takes while hardly anybody uses it, as those do that test runs create. */
  readonly each: { readonly slots: number; readonly origins: number; readonly connections: number };
}

/**
 * Connections for control, of each kind one per database: control, decoder, conflict checks, a spare, what transactions
 * have locked.
 */
const CONTROL_CONNECTIONS = 5;
/** And for all: one asks whom PostgreSQL lets in, one which databases there are. */
const SHARED_CONNECTIONS = 2;

/**
 * `created`: databases that the configuration does not name. `leftOrigins`: replication origins that others use, or
 * did.
 */
export function needs(config: Config, created = 0, leftOrigins = 0): Needs {
  const { nodes, session, apply, commit } = config;
  const databases = namedDatabases(config);
  const sessions = apply.sessions * databases.length;
  const isStrict = commit.order === 'strict';
  const committers = databases.length * (isStrict ? 1 : commit.committers);
  // The node's own changes, and one slot kept for every other node to return from; one more while a node copies this
  // one's data.
  const slots = nodes.length * (databases.length + created) + 1;
  const each = { slots: nodes.length, origins: 2, connections: 6 };
  const own = CONTROL_CONNECTIONS * databases.length + SHARED_CONNECTIONS;
  return {
    preparedTransactions: session.maxConnections + sessions,
    preparedTransactionsAtMost: session.maxConnections * nodes.length,
    walSenders: slots,
    replicationSlots: slots,
    // Several committers have another one noted down, how far all of them are.
    replicationOrigins:
      sessions + committers + (isStrict ? 0 : databases.length) + each.origins * created + leftOrigins,
    connections: session.maxConnections + sessions + committers + own + each.connections * created,
    each,
  };
}
