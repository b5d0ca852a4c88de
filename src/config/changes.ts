import type { NodeId } from '../runtime/ids.ts';
import { PASSWORDS } from './own-passwords.ts';
import type { Config } from './schema.ts';

/** When a changed setting takes effect: as soon as the file is reloaded, or at the proxy's next start. */
type TakesEffect = 'reload' | 'restart';

/**
 * When a change of each setting takes effect. Every new setting needs an entry, and a test compares this list with the
 * schema. Choose `reload` only if no part of the proxy keeps using a copy of the old value after a reload.
 */
export const TAKES_EFFECT: Readonly<Record<string, TakesEffect>> = {
  node: 'restart',
  'cluster.name': 'restart',
  'cluster.supersedes': 'restart',
  'cluster.secret': 'reload',
  'cluster.secret_file': 'reload',
  data_dir: 'restart',
  'listen.host': 'restart',
  'listen.port': 'restart',
  'listen.socket_directory': 'restart',
  'listen.proxy_protocol_from': 'reload',
  'listen.tls.cert_file': 'reload',
  'listen.tls.key_file': 'reload',
  'listen.tls.ca_file': 'reload',
  'peer_listen.host': 'restart',
  'peer_listen.port': 'restart',
  'peer_tls.mode': 'restart',
  'peer_tls.ca_file': 'restart',
  'peer_tls.cert_file': 'restart',
  'peer_tls.key_file': 'restart',
  'admin.host': 'restart',
  'admin.port': 'restart',
  'admin.access': 'reload',
  'admin.join': 'reload',
  'admin.tls.cert_file': 'restart',
  'admin.tls.key_file': 'restart',
  'postgres.host': 'restart',
  'postgres.port': 'restart',
  'postgres.user': 'restart',
  'postgres.password': 'reload',
  'postgres.password_file': 'reload',
  'postgres.database': 'restart',
  'postgres.ssl': 'restart',
  'postgres.session_host': 'restart',
  'postgres.session_ssl': 'restart',
  'postgres.ssl_ca_file': 'restart',
  'postgres.allow_untested_version': 'restart',
  databases: 'restart',
  'nodes[].id': 'restart',
  'nodes[].peer.host': 'reload',
  'nodes[].peer.port': 'reload',
  'nodes[].witness': 'restart',
  'nodes[].certificate_name': 'reload',
  'nodes[].postgres.host': 'reload',
  'nodes[].postgres.port': 'reload',
  'nodes[].client.host': 'restart',
  'nodes[].client.port': 'restart',
  'referee.url': 'restart',
  'referee.password_file': 'reload',
  'referee.ca_file': 'restart',
  'referee.timeout': 'restart',
  'referee.trust_settings': 'restart',
  'heartbeat.interval': 'restart',
  'heartbeat.timeout': 'restart',
  'election.timeout': 'restart',
  'election.follow_writer': 'reload',
  'member.vote_timeout': 'restart',
  'member.exclude_impaired': 'reload',
  'member.exclude_early': 'restart',
  'member.slow_threshold': 'reload',
  'commit.decision_timeout': 'restart',
  'commit.visible': 'reload',
  'commit.order': 'restart',
  'commit.committers': 'restart',
  'reads.level': 'reload',
  'reads.wait_timeout': 'reload',
  'reads.outside_cluster': 'reload',
  advisory_locks: 'restart',
  guard: 'restart',
  type_oids: 'restart',
  'comparison.share': 'reload',
  'comparison.interval': 'reload',
  'apply.sessions': 'restart',
  'apply.statement_cache': 'restart',
  'apply.conflict_check_after': 'restart',
  'lease.enabled': 'reload',
  'lease.slice': 'reload',
  'lease.patience': 'reload',
  'conflicts.retry_patience': 'reload',
  'spool.memory': 'restart',
  'spool.inline': 'restart',
  'sequences.ordered': 'reload',
  'sequences.strict': 'restart',
  'sequences.stride': 'restart',
  'session.workers': 'restart',
  'session.max_connections': 'reload',
  'session.max_connections_per_user': 'reload',
  'session.max_input': 'reload',
  'session.retry_buffer': 'reload',
  'session.statement_retries': 'reload',
  'session.statement_cache': 'restart',
  'session.startup_timeout': 'reload',
  'session.drain_delay': 'reload',
  'session.drain_timeout': 'reload',
  'session.readmission_timeout': 'reload',
  'session.wal_audit': 'reload',
  'session.stored_transaction_ids': 'reload',
  'session.unlisted_clients': 'restart',
  'access[].addresses': 'reload',
  'access[].users': 'reload',
  'access[].databases': 'reload',
  'access[].action': 'reload',
  'access[].max_connections_per_user': 'reload',
  'raft.segment_size': 'restart',
  'raft.retain_entries': 'restart',
  'retention.wal': 'reload',
  'retention.time': 'reload',
  'reclone.mode': 'reload',
  'reclone.method': 'restart',
  'reclone.data_directory': 'restart',
  'reclone.stop': 'restart',
  'reclone.start': 'restart',
  'reclone.tools_directory': 'reload',
  'reclone.wait': 'reload',
  'reclone.max_rate': 'reload',
  'reclone.keep_old': 'reload',
  'reclone.trust_roles': 'restart',
  'reclone.tablespaces[].name': 'reload',
  'reclone.tablespaces[].location': 'reload',
  'keepalive.idle': 'reload',
  'keepalive.interval': 'reload',
  'keepalive.count': 'reload',
  'keepalive.user_timeout': 'reload',
  'log.level': 'reload',
  'log.format': 'restart',
  'log.slow_commit': 'reload',
  'telemetry.endpoint': 'restart',
  'telemetry.authorization_file': 'restart',
  'telemetry.sample_every': 'reload',
};

/** One difference between the running configuration and the configuration file. */
export interface Change {
  /** The setting's name as written in the file, with nodes indexed by their ID: `nodes[2].client.port`. */
  readonly setting: string;
  readonly due: TakesEffect;
  /** The new value, unless the change adds or removes a node. */
  readonly value?: unknown;
  /** Writes the new value into the running configuration. */
  readonly apply: () => void;
  /**
   * The node that this change adds to `nodes`. Although `due` is `restart`, cluster/core/node-list.ts may be able to add the
   * node to the running proxy.
   */
  readonly adds?: NodeId;
  /** The node that this change removes from `nodes`, possibly without a restart. */
  readonly removes?: NodeId;
}

/** Returns the settings in which `next` differs from `running`, sorted by name. */
export function changesBetween(running: Config, next: Config): Change[] {
  return [...differences(running, next, ''), ...passwordFileDifference(running, next)].sort((a, b) =>
    a.setting < b.setting ? -1 : 1,
  );
}

type Group = Record<string, unknown>;

function* differences(running: Group | Config, next: Group | Config, name: string): Generator<Change> {
  const [holder, fresh] = [running as Group, next as Group];
  for (const key of new Set([...Object.keys(holder), ...Object.keys(fresh)])) {
    const [before, after] = [holder[key], fresh[key]];
    const setting = `${name}${name === '' ? '' : '.'}${nameInFile(name, key)}`;
    if (isGroup(before) && isGroup(after)) yield* differences(before, after, setting);
    else if (setting === 'nodes') yield* nodeDifferences(running as Config, next as Config);
    else if (JSON.stringify(before) !== JSON.stringify(after))
      yield { setting, due: takesEffectOf(setting), value: after, apply: () => (holder[key] = after) };
  }
}

/** Compares the paths in `postgres.password_file`. A change of the file's contents counts as `postgres.password`. */
function* passwordFileDifference(running: Config, next: Config): Generator<Change> {
  const [passwords, file] = [running.postgres[PASSWORDS], next.postgres[PASSWORDS]?.file];
  if (passwords !== undefined && passwords.file !== file)
    yield { setting: 'postgres.password_file', due: 'reload', apply: () => (passwords.file = file) };
}

/** Compares the two `nodes` lists. Entries are matched by node ID, so their order does not matter. */
function* nodeDifferences(running: Config, next: Config): Generator<Change> {
  const replace = (nodes: Config['nodes']): void => void ((running as unknown as Group)['nodes'] = nodes);
  const due = takesEffectOf('nodes[].id');
  for (const after of next.nodes) {
    const { id } = after;
    const before = running.nodes.find((one) => one.id === id);
    if (before !== undefined)
      for (const change of differences(before, after, `nodes[${id}]`)) {
        // Other nodes' client addresses are only displayed, so they can be reloaded. This node's address needs a
        // restart: it is stored in PostgreSQL at startup, for the hint in the write guard's error.
        const isOnlyShown = id !== running.node && change.setting.startsWith(`nodes[${id}].client`);
        yield isOnlyShown ? { ...change, due: 'reload' } : change;
      }
    else yield { setting: `nodes[${id}]`, due, apply: () => replace([...running.nodes, after]), adds: id };
  }
  for (const { id } of running.nodes)
    if (!next.nodes.some((one) => one.id === id))
      yield {
        setting: `nodes[${id}]`,
        due,
        apply: () => replace(running.nodes.filter((one) => one.id !== id)),
        removes: id,
      };
}

const isGroup = (value: unknown): value is Group =>
  typeof value === 'object' && value !== null && !Array.isArray(value);

/**
 * Converts a key of `Config` to its name in the file. The referee's `password` is not a setting: the loader reads it
 * from `password_file`.
 */
function nameInFile(group: string, key: string): string {
  if (group === 'referee' && key === 'password') return 'password_file';
  return key.replaceAll(/[A-Z]/g, (letter) => `_${letter.toLowerCase()}`);
}

/**
 * Returns when a change of the setting takes effect. If `setting` names a section of the file, such as `listen.tls`,
 * the result is `reload` only if every setting in that section can be reloaded.
 */
function takesEffectOf(setting: string): TakesEffect {
  const name = setting.replaceAll(/\[\d+\]/g, '[]');
  const settings = Object.keys(TAKES_EFFECT).filter(
    (one) => one === name || one.startsWith(`${name}.`) || one.startsWith(`${name}[`),
  );
  return settings.length > 0 && settings.every((one) => TAKES_EFFECT[one] === 'reload') ? 'reload' : 'restart';
}
