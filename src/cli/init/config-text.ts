import { stringify } from 'yaml';
import type { PoolTimes } from '../../features/join/invitation.ts';
import type { Config } from '../../config/schema.ts';
import type { NodeAddresses } from './addresses.ts';
import { DEFAULTS } from '../../config/defaults.ts';

/** The settings that `init` and `join` write to a new configuration file. All other settings keep their defaults. */
export interface WrittenConfig {
  readonly node: number;
  readonly cluster: string;
  readonly secret: string;
  readonly dataDir: string;
  readonly databases: readonly string[];
  readonly own: NodeAddresses;
  /** The node's own PostgreSQL server. */
  readonly postgres: { readonly host: string; readonly port: number; readonly user: string };
  /** The `postgres.session_*` settings, which override the host or SSL mode for clients' connections to PostgreSQL. */
  readonly sessions?: object;
  readonly allowUntestedVersion?: true | undefined;
  readonly maxConnections?: number | undefined;
  readonly poolTimes?: PoolTimes | undefined;
  /** The value of `listen.tls`. */
  readonly tls?: object | undefined;
  readonly supersedes?: readonly string[] | undefined;
  readonly passwordFile: string | undefined;
  readonly peerTls: object | undefined;
  readonly admin: Partial<Pick<Config['admin'], 'access' | 'join'>>;
  readonly guard?: Config['guard'] | undefined;
  /** The entries of `nodes`, including the entry of this node. */
  readonly nodes: readonly object[];
  /** Other settings that must be the same on all nodes. */
  readonly shared?: object;
}

/** Returns the text of a configuration file, with a comment for the operator above each section. */
export function configText(config: WrittenConfig): string {
  const { node, cluster, secret, dataDir, databases, own, postgres, passwordFile, nodes, shared = {} } = config;
  const { peerTls, admin, guard = DEFAULTS.guard, supersedes, tls, sessions } = config;
  const parts: [comment: string, settings: object][] = [
    [`pgmm on node ${node} of cluster "${cluster}". docs/reference/configuration.md describes every setting.`, {}],
    ['The id of this node: one of those under `nodes`.', { node }],
    [
      'The same on every node. The secret gives full access to all nodes, so only the proxy may read this file.',
      { cluster: { name: cluster, secret, supersedes } },
    ],
    ["The proxy's own directory for the decision log. It must survive a power failure.", { data_dir: dataDir }],
    [
      'Where applications connect, instead of to PostgreSQL.',
      { listen: { host: '0.0.0.0', port: own.client.port, tls } },
    ],
    [
      'How many clients this node accepts; PostgreSQL needs a few more. For pools, see docs/reference/connections.md.',
      { session: sessionSettings(config) },
    ],
    [
      'Where the other nodes connect. Keep it behind a firewall.',
      { peer_listen: { host: '0.0.0.0', port: own.peer.port }, ...(peerTls !== undefined && { peer_tls: peerTls }) },
    ],
    [
      'Status page, health checks and metrics. With access: token, other machines need the output of "pgmm token".',
      { admin: { host: '0.0.0.0', port: own.admin.port, ...admin } },
    ],
    [
      'The PostgreSQL beside this proxy, and a superuser for its own connections.',
      {
        postgres: {
          ...postgres,
          ...sessions,
          password_file: passwordFile,
          allow_untested_version: config.allowUntestedVersion,
        },
      },
    ],
    ['The databases to replicate.', { databases }],
    ['With on, PostgreSQL refuses writes that bypass the proxy, which would reach only this node.', { guard }],
    ['Use json for a log collector.', { log: { format: 'text' } }],
    ...(Object.keys(shared).length === 0 ? [] : [['The same on every node.', shared] as [string, object]]),
    ['All nodes; the same list on every node. "pgmm join" adds a new one.', { nodes }],
  ];
  return parts.map(([comment, settings]) => `# ${comment}\n${settingsText(settings)}`).join('\n');
}

/** Returns the section `session` of a new file. */
function sessionSettings({ maxConnections, poolTimes = {} }: WrittenConfig): object {
  const defaults = DEFAULTS.session;
  const unlessDefault = (time: number | 'off' | undefined, byDefault: string): string | undefined =>
    time === undefined || durationText(time) === byDefault ? undefined : durationText(time);
  return {
    max_connections: maxConnections ?? defaults.max_connections,
    drain_delay: unlessDefault(poolTimes.drainDelay, defaults.drain_delay),
    drain_timeout: unlessDefault(poolTimes.drainTimeout, defaults.drain_timeout),
    readmission_timeout: unlessDefault(poolTimes.readmissionTimeout, defaults.readmission_timeout),
  };
}

function durationText(milliseconds: number | 'off'): string {
  if (milliseconds === 'off') return milliseconds;
  return milliseconds % 1000 === 0 ? `${milliseconds / 1000}s` : `${milliseconds}ms`;
}

const settingsText = (settings: object): string => (Object.keys(settings).length === 0 ? '' : stringify(settings));

/** Formats an entry of `nodes` as one line of YAML, to be added to the configuration of another node. */
export const nodeEntry = (entry: object): string => stringify(entry, { collectionStyle: 'flow', lineWidth: 0 }).trim();
