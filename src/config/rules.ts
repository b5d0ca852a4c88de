import { orderDatabases } from './databases.ts';
import { splitNodes, type FileConfig } from './schema.ts';

/** A problem with a setting. `path` locates the setting in the file, for example `['nodes', 1, 'id']`. */
export interface SettingProblem {
  readonly path: readonly PropertyKey[];
  readonly message: string;
}

/** Checks the rules that involve several settings. Runs only after each individual setting has passed validation. */
export function crossCheck(config: FileConfig): SettingProblem[] {
  return [
    ...checkNodes(config),
    ...checkReferee(config),
    ...checkReclone(config),
    ...checkSecrets(config),
    ...checkListeners(config),
    ...checkTimes(config),
    ...checkDatabases(config),
    ...checkSequences(config),
    ...checkSpool(config),
    ...checkSessionSsl(config),
    ...checkAccess(config),
  ];
}

function checkNodes({ node, nodes, sequences }: FileConfig): SettingProblem[] {
  const problems: SettingProblem[] = [];
  if (!nodes.some(({ id }) => id === node)) {
    const ids = nodes.map(({ id }) => id).join(', ');
    problems.push({ path: ['node'], message: `expected the id of an entry of nodes (${ids}), got ${node}` });
  }
  const ids = new Map<number, number>();
  const peers = new Map<string, number>();
  nodes.forEach((entry, index) => {
    const path = ['nodes', index];
    const peer = `${entry.peer.host}:${entry.peer.port}`;
    const [sameId, samePeer] = [ids.get(entry.id), peers.get(peer)];
    if (sameId !== undefined)
      problems.push({ path: [...path, 'id'], message: `expected a unique id, got that of nodes[${sameId}]` });
    if (samePeer !== undefined)
      problems.push({
        path: [...path, 'peer'],
        message: `expected a unique address, got that of nodes[${samePeer}]`,
      });
    if (entry.id > sequences.stride) {
      const message =
        `expected at most sequences.stride (${sequences.stride}), got ${entry.id}: ` +
        'there would be no sequence values for this node';
      problems.push({ path: [...path, 'id'], message });
    }
    if (entry.witness && entry.follower)
      problems.push({ path: [...path, 'follower'], message: 'expected either witness or follower, got both' });
    else if (entry.witness && nodes.every(({ witness }) => witness))
      problems.push({ path: [...path, 'witness'], message: 'expected at least one node that holds data' });
    else if (entry.follower && nodes.every(({ witness, follower }) => witness || follower))
      problems.push({ path: [...path, 'follower'], message: 'expected at least one node with data that votes' });
    ids.set(entry.id, sameId ?? index);
    peers.set(peer, samePeer ?? index);
  });
  return problems;
}

/** A referee is allowed only with exactly two nodes. Three or more nodes keep a majority when one fails. */
function checkReferee({ referee, nodes: entries }: FileConfig): SettingProblem[] {
  if (referee === undefined) return [];
  const { nodes } = splitNodes(entries);
  const problems: SettingProblem[] = [];
  const witnesses = nodes.filter(({ witness }) => witness).length;
  if (witnesses > 0 || nodes.length !== 2) {
    const found = witnesses > 0 ? 'a witness among them' : String(nodes.length);
    problems.push({ path: ['referee'], message: `expected exactly two nodes, both with data, got ${found}` });
  }
  if (referee.password_file !== undefined && new URL(referee.url).password !== '')
    problems.push({ path: ['referee', 'password_file'], message: 'expected a password here or in url, got both' });
  if (referee.ca_file !== undefined && !referee.url.startsWith('rediss:'))
    problems.push({ path: ['referee', 'ca_file'], message: 'expected a url that begins with rediss:// for TLS' });
  return problems;
}

/**
 * To install a physical copy, the proxy needs the data directory and the commands that stop and start PostgreSQL. A
 * logical copy needs none of these settings.
 */
function checkReclone({ reclone }: FileConfig): SettingProblem[] {
  const needed = ['data_directory', 'stop', 'start'] as const;
  const given = needed.filter((name) => reclone[name] !== undefined);
  const isPhysical = reclone.method === 'physical' && reclone.mode === 'automatic';
  if (given.length > 0 ? given.length < needed.length : isPhysical)
    return needed
      .filter((name) => reclone[name] === undefined)
      .map((name) => ({ path: ['reclone', name], message: `is required: a physical copy needs ${needed.join(', ')}` }));
  return [];
}

function checkSecrets({ cluster, postgres }: FileConfig): SettingProblem[] {
  const problems: SettingProblem[] = [];
  if (cluster.secret === undefined && cluster.secret_file === undefined) {
    problems.push({
      path: ['cluster', 'secret'],
      message: 'is required, or secret_file: expected at least 16 characters',
    });
  }
  if (cluster.secret !== undefined && cluster.secret_file !== undefined) {
    problems.push({ path: ['cluster', 'secret_file'], message: 'expected either secret or secret_file, got both' });
  }
  if (postgres.password !== undefined && postgres.password_file !== undefined) {
    problems.push({
      path: ['postgres', 'password_file'],
      message: 'expected either password or password_file, got both',
    });
  }
  return problems;
}

const WILDCARDS = new Set(['0.0.0.0', '::', '*']);

function checkListeners(config: FileConfig): SettingProblem[] {
  const names = ['listen', 'peer_listen', 'admin'] as const;
  return names.flatMap((name, index) =>
    names.slice(0, index).flatMap((earlier) => {
      const [a, b] = [config[name], config[earlier]];
      if (a.port !== b.port) return [];
      if (a.host !== b.host && !WILDCARDS.has(a.host) && !WILDCARDS.has(b.host)) return [];
      return [{ path: [name, 'port'], message: `expected a port other than that of ${earlier}, got ${a.port}` }];
    }),
  );
}

function checkTimes({ heartbeat, election }: FileConfig): SettingProblem[] {
  const problems: SettingProblem[] = [];
  if (heartbeat.timeout < 3 * heartbeat.interval) {
    const { interval, timeout } = heartbeat;
    const message = `expected at least three times heartbeat.interval (${interval}ms), got ${timeout}ms`;
    problems.push({ path: ['heartbeat', 'timeout'], message });
  }
  if (election.timeout < 2 * heartbeat.interval) {
    const message = `expected at least twice heartbeat.interval (${heartbeat.interval}ms), got ${election.timeout}ms`;
    problems.push({ path: ['election', 'timeout'], message });
  }
  return problems;
}

function checkSequences({ sequences, lease }: FileConfig): SettingProblem[] {
  if (sequences.strict === undefined || (sequences.ordered && lease.enabled)) return [];
  return [{ path: ['sequences', 'strict'], message: 'expected sequences.ordered and lease.enabled to be true' }];
}

function checkDatabases({ databases, postgres }: FileConfig): SettingProblem[] {
  if (orderDatabases(databases, postgres.database) === undefined) {
    const message = 'expected one database by name besides the patterns: it stores the state of all databases';
    return [{ path: ['databases'], message }];
  }
  return databases.flatMap((name, index) =>
    databases.indexOf(name) === index
      ? []
      : [{ path: ['databases', index], message: `expected every database once, got "${name}" again` }],
  );
}

function checkSpool({ spool }: FileConfig): SettingProblem[] {
  if (spool.inline <= spool.memory) return [];
  return [
    {
      path: ['spool', 'inline'],
      message: `expected at most spool.memory (${spool.memory} bytes), got ${spool.inline} bytes`,
    },
  ];
}

function checkSessionSsl({ postgres }: FileConfig): SettingProblem[] {
  const setting = postgres.session_host === undefined ? 'host' : 'session_host';
  const host = postgres.session_host ?? postgres.host;
  if ((postgres.session_ssl ?? 'disable') === 'disable' || !host.startsWith('/')) return [];
  const message = `expected disable: postgres.${setting} is a Unix-domain socket, on which PostgreSQL offers no TLS`;
  return [{ path: ['postgres', 'session_ssl'], message }];
}

/** Rejects access rules that no client could satisfy because a `listen.tls` setting is missing. */
function checkAccess({ access = [], listen: { tls } }: FileConfig): SettingProblem[] {
  return access.flatMap(({ action }, index) => {
    const path = ['access', index, 'action'];
    if (action === 'require-tls' && tls === undefined) return [{ path, message: `${action} needs listen.tls` }];
    if (action === 'require-certificate' && tls?.ca_file === undefined)
      return [{ path, message: `${action} needs listen.tls.ca_file` }];
    return [];
  });
}
