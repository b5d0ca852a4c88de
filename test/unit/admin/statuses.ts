import type { ClusterStatus, FollowerStatus, NodeStatus } from '../../../src/admin/status.ts';
import { DEFAULT_CONFIG_FILE } from '../../../src/runtime/command-text.ts';

export const node = (id: number, change: Partial<NodeStatus> = {}): NodeStatus => ({
  id,
  state: 'member',
  epoch: id,
  reachable: true,
  committed: 9,
  lag: 0,
  client: `10.0.0.${id}:6432`,
  ...change,
});
export const away = { state: 'excluded', reachable: false } as const;

export const HEALTHY: ClusterStatus = {
  version: '0.10.0',
  commit: 'unknown',
  protocolVersion: 18,
  clusterProtocolVersion: 18,
  cluster: 'dev',
  node: 1,
  role: 'leader',
  term: 4,
  leader: 1,
  writable: true,
  reasons: [],
  log: { last: 10, committed: 9 },
  nodes: [node(1), node(2), node(3)],
  witnesses: [],
  links: [],
  advisoryLocks: [],
  inDoubt: [],
  catchUp: null,
  reclone: null,
  referee: null,
  voiceless: null,
  postgres: { state: 'up', version: null, address: '/run/postgresql:5432' },
  bypasses: { count: 0, last: null, unseen: [] },
  clients: 3,
  voicelessPeers: [],
  startedAt: '2025-01-01T00:00:00.000Z',
  configFile: DEFAULT_CONFIG_FILE,
  observed: { uptimeMs: 60_000, heartbeatTimeoutMs: 2000, peers: [] },
};

export const follower = (id: number, change: Partial<FollowerStatus> = {}): FollowerStatus => ({
  id,
  reachable: true,
  ready: true,
  committed: 7,
  lag: 2,
  lagMs: 12,
  client: null,
  ...change,
});

/** The status of follower 4 beside three members. */
export const FOLLOWING: ClusterStatus = {
  ...HEALTHY,
  node: 4,
  role: 'follower',
  writable: false,
  reasons: ['it is a follower'],
  notFollowing: [],
  followers: [follower(4)],
};
export const REFUSES = { writable: false, reasons: ['something'] };
