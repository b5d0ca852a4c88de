import * as z from 'zod';
import { nodeId } from '../runtime/ids.ts';
import { accessAddresses, accessNames } from './access-lists.ts';
import { DEFAULTS } from './defaults.ts';
import type { OwnPasswords, PASSWORDS } from './own-passwords.ts';
import {
  boolean,
  choice,
  duration,
  durationOrOff,
  group,
  httpUrl,
  integer,
  integerOrAuto,
  list,
  network,
  port,
  redisUrl,
  secret,
  size,
  text,
} from './values.ts';
import { WAL_AUDIT_LEVELS } from './wal-audit.ts';
import { XID_POLICIES } from '../sql/stored-xids.ts';

/**
 * The schema of the configuration file: the settings and their allowed values. `descriptions.ts` explains their
 * purposes. Names are in snake_case here, as in the file, and in camelCase in `Config`.
 */

const MAX_NODE_ID = 63;

const host = () => text('a host name or address');
const file = () => text('the path of a file');
const id = () => integer(1, MAX_NODE_ID).transform(nodeId);
const address = () => group({ host: host(), port: port() });
const listenAt = (at: { host: string; port: number }) => ({
  host: host().default(at.host),
  port: port().default(at.port),
});

const clusterName = () =>
  text('up to 32 lower-case letters, digits, _ and -, beginning with a letter', /^[a-z][a-z0-9_-]{0,31}$/);

const cluster = group({
  name: clusterName(),
  supersedes: list(clusterName(), 'a list of cluster names').optional(),
  secret: secret('at least 16 characters', /^.{16,}$/s).optional(),
  secret_file: file().optional(),
});

const tls = group({ cert_file: file(), key_file: file(), ca_file: file().optional() });
const sslMode = () => choice(['disable', 'require', 'verify-full']);

const peerTls = group({
  mode: choice(['prefer', 'require']).default(DEFAULTS.peer_tls.mode),
  ca_file: file(),
  cert_file: file(),
  key_file: file(),
});

const postgres = group({
  host: text('a host name, an address, or the absolute path of a socket directory').default(DEFAULTS.postgres.host),
  port: port().default(DEFAULTS.postgres.port),
  user: text('the name of a role').default(DEFAULTS.postgres.user),
  password: secret('a password').optional(),
  password_file: file().optional(),
  database: text('the name of a database').default(DEFAULTS.postgres.database),
  ssl: sslMode().default(DEFAULTS.postgres.ssl),
  session_host: choice(['127.0.0.1', '::1']).optional(),
  session_ssl: sslMode().optional(),
  ssl_ca_file: file().optional(),
  allow_untested_version: boolean().optional(),
});

const node = group({
  id: id(),
  peer: address(),
  certificate_name: text('a host name or address').optional(),
  witness: boolean().default(DEFAULTS.nodes.witness),
  follower: boolean().default(DEFAULTS.nodes.follower),
  postgres: address().optional(),
  client: address().optional(),
});

/** `referee: redis://…` is short for `referee: { url: redis://… }`. */
const referee = z.preprocess(
  (input) => (typeof input === 'string' ? { url: input } : input),
  group({
    url: redisUrl(),
    password_file: file().optional(),
    ca_file: file().optional(),
    timeout: duration('50ms', '1min').prefault(DEFAULTS.referee.timeout),
    trust_settings: boolean().default(DEFAULTS.referee.trust_settings),
  }),
);

const keepalive = group({
  idle: duration('1s', '2h').prefault(DEFAULTS.keepalive.idle),
  interval: duration('1s', '1h').prefault(DEFAULTS.keepalive.interval),
  count: integer(1, 100).default(DEFAULTS.keepalive.count),
  user_timeout: duration('1s', '2h').prefault(DEFAULTS.keepalive.user_timeout),
});

const session = group({
  workers: integerOrAuto(0, 64).default(DEFAULTS.session.workers),
  max_connections: integer(1, 100_000).default(DEFAULTS.session.max_connections),
  max_connections_per_user: integer(1, 100_000).optional(),
  max_input: size('1MB', '1GB').optional(),
  retry_buffer: size('0B', '16MB').prefault(DEFAULTS.session.retry_buffer),
  statement_retries: integer(0, 1000).default(DEFAULTS.session.statement_retries),
  statement_cache: integer(0, 1_000_000).default(DEFAULTS.session.statement_cache),
  startup_timeout: duration('1s', '1h').prefault(DEFAULTS.session.startup_timeout),
  drain_delay: duration('0s', '10min').prefault(DEFAULTS.session.drain_delay),
  drain_timeout: duration('1s', '24h').prefault(DEFAULTS.session.drain_timeout),
  readmission_timeout: durationOrOff('0s', '10min').prefault(DEFAULTS.session.readmission_timeout),
  wal_audit: choice(WAL_AUDIT_LEVELS).optional(),
  stored_transaction_ids: choice(XID_POLICIES).default(DEFAULTS.session.stored_transaction_ids),
  unlisted_clients: choice(['refuse', 'password']).default(DEFAULTS.session.unlisted_clients),
});

const accessRule = group({
  addresses: accessAddresses().optional(),
  users: accessNames('role').optional(),
  databases: accessNames('database').optional(),
  action: choice(['allow', 'require-tls', 'require-certificate', 'reject']),
  max_connections_per_user: integer(1, 100_000).optional(),
});

const telemetry = group({
  endpoint: httpUrl().optional(),
  authorization_file: file().optional(),
  sample_every: integer(1, 1_000_000).default(DEFAULTS.telemetry.sample_every),
});

const reclone = group({
  mode: choice(['off', 'automatic']).default(DEFAULTS.reclone.mode),
  method: choice(['auto', 'physical', 'logical']).default(DEFAULTS.reclone.method),
  data_directory: text("the path of PostgreSQL's data directory").optional(),
  stop: text('a shell command').optional(),
  start: text('a shell command').optional(),
  tools_directory: text('the path of a directory with pg_dump and pg_restore').optional(),
  wait: duration('0s', '24h').prefault(DEFAULTS.reclone.wait),
  max_rate: size('32kB', '1GB').prefault(DEFAULTS.reclone.max_rate),
  keep_old: boolean().default(DEFAULTS.reclone.keep_old),
  trust_roles: boolean().default(DEFAULTS.reclone.trust_roles),
  tablespaces: list(
    group({ name: text('the name of a tablespace'), location: text('the absolute path of a directory', /^\//) }),
    'a list of tablespaces',
  ).default([]),
});

export const configSchema = group({
  node: id(),
  cluster,
  data_dir: text('the path of a directory').default(DEFAULTS.data_dir),
  listen: group({
    ...listenAt(DEFAULTS.listen),
    socket_directory: text('the path of a directory').optional(),
    proxy_protocol_from: list(network(), 'a list of addresses or networks').optional(),
    tls: tls.optional(),
  }).prefault({}),
  peer_listen: group(listenAt(DEFAULTS.peer_listen)).prefault({}),
  peer_tls: peerTls.optional(),
  admin: group({
    ...listenAt(DEFAULTS.admin),
    access: choice(['open', 'metrics', 'token']).default(DEFAULTS.admin.access),
    join: choice(['manual', 'automatic']).default(DEFAULTS.admin.join),
    tls: group({ cert_file: file(), key_file: file() }).optional(),
  }).prefault({}),
  postgres: postgres.prefault({}),
  databases: list(text('the name of a database, or a pattern with *'), 'a list of at least one database').default([
    ...DEFAULTS.databases,
  ]),
  nodes: list(node, 'a list of at least one node'),
  referee: referee.optional(),
  heartbeat: group({
    interval: duration('10ms', '1min').prefault(DEFAULTS.heartbeat.interval),
    timeout: duration('50ms', '10min').prefault(DEFAULTS.heartbeat.timeout),
  }).prefault({}),
  election: group({
    timeout: duration('50ms', '1min').prefault(DEFAULTS.election.timeout),
    follow_writer: duration('0s', '1h').prefault(DEFAULTS.election.follow_writer),
  }).prefault({}),
  member: group({
    vote_timeout: duration('100ms', '1h').prefault(DEFAULTS.member.vote_timeout),
    exclude_impaired: boolean().default(DEFAULTS.member.exclude_impaired),
    exclude_early: boolean().default(DEFAULTS.member.exclude_early),
    slow_threshold: duration('1ms', '1min').prefault(DEFAULTS.member.slow_threshold),
  }).prefault({}),
  commit: group({
    decision_timeout: duration('100ms', '1h').prefault(DEFAULTS.commit.decision_timeout),
    visible: choice(['everywhere', 'here']).default(DEFAULTS.commit.visible),
    order: choice(['strict', 'relaxed']).default(DEFAULTS.commit.order),
    committers: integer(2, 32).default(DEFAULTS.commit.committers),
  }).prefault({}),
  reads: group({
    level: choice(['local', 'session', 'strict']).default(DEFAULTS.reads.level),
    wait_timeout: duration('10ms', '1h').prefault(DEFAULTS.reads.wait_timeout),
    outside_cluster: choice(['serve', 'refuse']).default(DEFAULTS.reads.outside_cluster),
  }).prefault({}),
  follower: group({
    max_lag: duration('2s', '720h').prefault(DEFAULTS.follower.max_lag),
    max_replay_delay: duration('0s', '720h').prefault(DEFAULTS.follower.max_replay_delay),
  }).prefault({}),
  advisory_locks: choice(['cluster', 'local']).default(DEFAULTS.advisory_locks),
  guard: choice(['off', 'on']).default(DEFAULTS.guard),
  type_oids: choice(['cluster', 'local']).default(DEFAULTS.type_oids),
  comparison: group({
    share: integer(0, 100).default(DEFAULTS.comparison.share),
    interval: duration('100ms', '168h').prefault(DEFAULTS.comparison.interval),
  }).prefault({}),
  apply: group({
    sessions: integer(1, 256).default(DEFAULTS.apply.sessions),
    statement_cache: integer(0, 100_000).default(DEFAULTS.apply.statement_cache),
    conflict_check_after: duration('1ms', '1min').prefault(DEFAULTS.apply.conflict_check_after),
  }).prefault({}),
  lease: group({
    enabled: boolean().default(DEFAULTS.lease.enabled),
    slice: duration('1ms', '1min').prefault(DEFAULTS.lease.slice),
    patience: duration('10ms', '1min').prefault(DEFAULTS.lease.patience),
  }).prefault({}),
  conflicts: group({
    retry_patience: duration('0s', '1min').prefault(DEFAULTS.conflicts.retry_patience),
  }).prefault({}),
  spool: group({
    memory: size('1MB', '1024GB').prefault(DEFAULTS.spool.memory),
    inline: size('1kB', '1GB').prefault(DEFAULTS.spool.inline),
  }).prefault({}),
  sequences: group({
    ordered: boolean().default(DEFAULTS.sequences.ordered),
    strict: list(text('a database, or database.schema.sequence'), 'a list of at least one name').optional(),
    stride: integer(1, MAX_NODE_ID).default(DEFAULTS.sequences.stride),
  }).prefault({}),
  session: session.prefault({}),
  access: list(accessRule, 'a list of at least one rule').optional(),
  raft: group({
    segment_size: size('64kB', '1GB').prefault(DEFAULTS.raft.segment_size),
    retain_entries: integer(100, 1_000_000_000).default(DEFAULTS.raft.retain_entries),
  }).prefault({}),
  retention: group({
    wal: size('32MB', '1024GB').prefault(DEFAULTS.retention.wal),
    time: duration('1min', '720h').prefault(DEFAULTS.retention.time),
  }).prefault({}),
  reclone: reclone.prefault({}),
  keepalive: keepalive.prefault({}),
  log: group({
    level: choice(['trace', 'debug', 'info', 'warn', 'error', 'fatal', 'silent']).default(DEFAULTS.log.level),
    format: choice(['json', 'text']).default(DEFAULTS.log.format),
    slow_commit: duration('1ms', '24h').prefault(DEFAULTS.log.slow_commit),
  }).prefault({}),
  telemetry: telemetry.prefault({}),
});

/**
 * The parsed settings, still under their snake_case names. Defaults are filled in, and durations and sizes are numbers.
 */
export type FileConfig = z.output<typeof configSchema>;

type CamelKey<Key> = Key extends `${infer Head}_${infer Tail}` ? `${Head}${Capitalize<CamelKey<Tail>>}` : Key;
type Camel<Value> = Value extends string | number | boolean | undefined
  ? Value
  : Value extends readonly (infer Element)[]
    ? readonly Camel<Element>[]
    : { readonly [Key in keyof Value as CamelKey<Key>]: Camel<Value[Key]> };

type CamelConfig = Camel<FileConfig>;

/**
 * The configuration that the proxy runs with. Durations are in milliseconds, sizes are in bytes, and paths are
 * absolute. Secrets have been read from their files, so `secret` and `password` replace `secretFile` and
 * `passwordFile`. `nodes` has only the nodes that vote, so it lacks this node if that is a follower.
 */
export type Config = Omit<CamelConfig, 'cluster' | 'postgres' | 'referee'> & {
  /** The entries of the file's `nodes` that have `follower`. */
  readonly followers: CamelConfig['nodes'];
  readonly cluster: { readonly name: string; readonly secret: string; readonly supersedes?: readonly string[] };
  readonly postgres: Omit<CamelConfig['postgres'], 'passwordFile'> & { readonly [PASSWORDS]?: OwnPasswords };
  readonly referee?: RefereeConfig | undefined;
};
type RefereeConfig = Omit<NonNullable<CamelConfig['referee']>, 'passwordFile'> & { readonly password?: string };
export type NodeConfig = Config['nodes'][number];

/** Whether this node is a witness, which votes but holds no data. */
export const isWitness = ({ node: self, nodes }: Pick<Config, 'node' | 'nodes'>): boolean =>
  nodes.some(({ id, witness }) => id === self && witness);

/** Whether this node is a follower, which has data but no vote. */
export const isFollower = ({ node: self, followers }: Pick<Config, 'node' | 'followers'>): boolean =>
  followers.some(({ id }) => id === self);

/** Returns all entries of the file's `nodes`, the followers last. */
export const allNodes = ({ nodes, followers }: Pick<Config, 'nodes' | 'followers'>): readonly NodeConfig[] => [
  ...nodes,
  ...followers,
];

/** Returns `nodes` and `followers` for a `Config`. */
export const splitNodes = <Entry extends { readonly follower: boolean }>(entries: readonly Entry[]) => ({
  nodes: entries.filter(({ follower }) => !follower),
  followers: entries.filter(({ follower }) => follower),
});

/** Whether client sessions connect to PostgreSQL over TLS. */
export const encryptsSessions = ({ postgres: { sessionSsl = 'disable' } }: Pick<Config, 'postgres'>): boolean =>
  sessionSsl !== 'disable';

export type PostgresConfig = Config['postgres'];
export type AccessRule = NonNullable<Config['access']>[number];
