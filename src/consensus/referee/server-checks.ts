/**
 * Checks whether a Redis server can safely store a voter's state. It must flush every write before acknowledging it,
 * and it must be a single server without failover.
 */

/** The information read from the Redis server. A field is null if the server does not allow the command. */
export interface ServerFacts {
  /** The output of `INFO`, by field. */
  readonly info: ReadonlyMap<string, string>;
  /** The output of `CONFIG GET`, by setting. */
  readonly settings: ReadonlyMap<string, string> | null;
  /** The names of the connected clients, from `CLIENT LIST`. */
  readonly clients: readonly string[] | null;
}

export interface ServerProblem {
  readonly reason: string;
  readonly fix: string;
}

const OLDEST_MAJOR = 7;
export const SETTINGS = ['appendonly', 'appendfsync', 'no-appendfsync-on-rewrite', 'maxmemory', 'maxmemory-policy'];

const ONE_SERVER = 'Point referee.url to a dedicated Redis server without replicas that can take over.';

/** Returns the first problem, or undefined if the server is suitable. `trusted` is referee.trust_settings. */
export function problemOf(facts: ServerFacts, trusted: boolean): ServerProblem | undefined {
  const { info, settings, clients } = facts;
  return kindProblem(info, clients) ?? aofProblem(info) ?? settingsProblem(settings, clients, trusted);
}

/** Returns `standalone`, `sentinel` or `cluster`. Redis and Valkey use different names for this INFO field. */
export const modeOf = (info: ServerFacts['info']): string | undefined =>
  info.get('redis_mode') ?? info.get('server_mode');

function kindProblem(info: ServerFacts['info'], clients: ServerFacts['clients']): ServerProblem | undefined {
  const mode = modeOf(info);
  if (mode === 'sentinel')
    return { reason: 'this is a Redis Sentinel: a failover loses votes that were given', fix: ONE_SERVER };
  if (mode === 'cluster')
    return { reason: 'this is a node of a Redis Cluster: a failover loses votes that were given', fix: ONE_SERVER };
  if (mode !== 'standalone')
    return {
      reason: `INFO does not report a standalone server (redis_mode: ${mode ?? 'missing'})`,
      fix: ONE_SERVER,
    };
  const version = info.get('redis_version') ?? 'unknown';
  if (!(Number.parseInt(version, 10) >= OLDEST_MAJOR))
    return { reason: `this is Redis ${version}`, fix: `Redis ${OLDEST_MAJOR} or newer is needed.` };
  if (info.get('role') !== 'master')
    return { reason: 'this is a replica: it may lack votes that were given', fix: ONE_SERVER };
  if (clients?.some((name) => name.startsWith('sentinel-')) === true)
    return { reason: 'a Redis Sentinel watches this server: a failover loses votes that were given', fix: ONE_SERVER };
  return undefined;
}

function aofProblem(info: ServerFacts['info']): ServerProblem | undefined {
  if (info.get('loading') === '1') return { reason: 'Redis is loading its data', fix: 'Wait.' };
  if (info.get('aof_enabled') !== '1')
    return { reason: 'appendonly is off: a restart would lose votes', fix: persist('CONFIG SET appendonly yes') };
  if (info.get('aof_last_write_status') !== 'ok')
    return { reason: 'Redis could not write its append-only file', fix: "See Redis's log; its disk may be full." };
  return undefined;
}

/**
 * Whether Redis is rewriting its append-only file. After `appendonly` is switched on, nothing is durable until the
 * first rewrite ends. The proxy cannot tell the first rewrite from later ones, so it does not start to use a server
 * during any rewrite. A server that is already in use stays in use.
 */
export function isRewriting({ info }: ServerFacts): boolean {
  return info.get('aof_rewrite_in_progress') === '1' || info.get('aof_rewrite_scheduled') === '1';
}

function settingsProblem(
  settings: ServerFacts['settings'],
  clients: ServerFacts['clients'],
  trusted: boolean,
): ServerProblem | undefined {
  if ((settings === null || clients === null) && !trusted) {
    const command = settings === null ? 'CONFIG GET' : 'CLIENT LIST';
    return {
      reason: `Redis does not permit ${command}, so its settings cannot be checked`,
      fix:
        'Let the user of referee.url use CONFIG GET and CLIENT LIST; or make sure of appendonly yes, ' +
        'appendfsync always, no-appendfsync-on-rewrite no and a server without failover, ' +
        'and set referee.trust_settings: true.',
    };
  }
  if (settings === null) return undefined;
  const is = (name: string): string => settings.get(name) ?? 'unknown';
  if (is('appendfsync') !== 'always')
    return {
      reason: `appendfsync is ${is('appendfsync')}: a crash would lose votes`,
      fix: persist('CONFIG SET appendfsync always'),
    };
  if (is('no-appendfsync-on-rewrite') !== 'no')
    return {
      reason: 'no-appendfsync-on-rewrite is yes: a crash during a rewrite would lose votes',
      fix: persist('CONFIG SET no-appendfsync-on-rewrite no'),
    };
  if (is('maxmemory') !== '0' && is('maxmemory-policy').startsWith('allkeys-'))
    return {
      reason: `maxmemory-policy is ${is('maxmemory-policy')}: Redis may evict the votes`,
      fix: persist('CONFIG SET maxmemory-policy noeviction'),
    };
  return undefined;
}

const persist = (command: string): string => `redis-cli ${command}, and CONFIG REWRITE to keep it.`;
