import { namedDatabases } from './databases.ts';
import type { Config } from './schema.ts';

/** The amounts of PostgreSQL's limited resources that a node requires. */
export interface RequiredResources {
  /** The minimum: one prepared transaction for each local client and for each apply session. */
  readonly preparedTransactions: number;
  /** The worst case, in which every client of every node commits at the same time. */
  readonly preparedTransactionsAtMost: number;
  readonly walSenders: number;
  readonly replicationSlots: number;
  readonly replicationOrigins: number;
  readonly connections: number;
  /** The resources for each additional database that is mostly idle, such as a database that a test suite creates. */
  readonly each: { readonly slots: number; readonly origins: number; readonly connections: number };
}

/**
 * The number of connections that the proxy itself needs to each database. Four serve control queries, the decoder,
 * conflict checks, and reading the locks of transactions. The fifth is a spare.
 */
const CONTROL_CONNECTIONS = 5;
/**
 * The proxy's connections per server: one for access checks, and one that lists the databases. The connection for
 * latency checks is not required, so that a server that was sized exactly for an earlier release still passes.
 */
const SHARED_CONNECTIONS = 2;

/**
 * Computes the resources that this configuration requires. `created` is the number of replicated databases that the
 * configuration does not name. `leftOrigins` is the number of replication origins that other programs use, or that an
 * earlier configuration left behind.
 */
export function requiredResources(config: Config, created = 0, leftOrigins = 0): RequiredResources {
  const { nodes, followers, session, apply, commit } = config;
  const databases = namedDatabases(config);
  const sessions = apply.sessions * databases.length;
  const isStrict = commit.order === 'strict';
  const committers = databases.length * (isStrict ? 1 : commit.committers);
  // Each database needs one slot for this node's own changes, and one for each other node to catch up from. One more
  // slot is in use while another node copies this node's data.
  const readers = nodes.length + followers.length;
  const slots = readers * (databases.length + created) + 1;
  const each = { slots: readers, origins: 2, connections: 6 };
  const own = CONTROL_CONNECTIONS * databases.length + SHARED_CONNECTIONS;
  return {
    preparedTransactions: session.maxConnections + sessions,
    preparedTransactionsAtMost: session.maxConnections * nodes.length,
    walSenders: slots,
    replicationSlots: slots,
    // `commit.order: relaxed` needs one more replication origin per database, for the committers' combined progress.
    replicationOrigins:
      sessions + committers + (isStrict ? 0 : databases.length) + each.origins * created + leftOrigins,
    connections: session.maxConnections + sessions + committers + own + each.connections * created,
    each,
  };
}

/** Returns the least value of each setting that limits the databases. `settings` are those of the server. */
export function requiredSettings(
  need: RequiredResources,
  settings: ReadonlyMap<string, string>,
): [name: string, wanted: number][] {
  const reserved =
    Number(settings.get('superuser_reserved_connections')) + Number(settings.get('reserved_connections') ?? 0);
  const hasOriginLimit = Number(settings.get('server_version_num')) >= 180_000;
  const origins: [string, number] = ['max_active_replication_origins', need.replicationOrigins];
  return [
    ['max_wal_senders', need.walSenders],
    ['max_replication_slots', Math.max(need.replicationSlots, hasOriginLimit ? 0 : need.replicationOrigins)],
    ...(hasOriginLimit ? [origins] : []),
    ['max_connections', need.connections + reserved],
  ];
}
