import type { GroupLimits } from '../../src/cluster/core/announcements.ts';
import type { HealthSettings } from '../../src/cluster/core/health/report.ts';
import type { Rng } from './rng.ts';

/** The size, timeouts and load of a cluster, as drawn from a seed. Times are in milliseconds. */
export interface SimSettings {
  readonly nodes: number;
  /** Whether there is a further node that is a follower, and whether removed nodes become followers. */
  readonly hasFollower: boolean;
  /** Whether the voters start without voting rights, so that the run includes the founding of the cluster. */
  readonly begins: boolean;
  readonly clientsPerNode: number;
  /** Sessions that take advisory locks. */
  readonly lockClientsPerNode: number;
  readonly thinkTime: number;
  readonly hotKeys: number;
  /** Share of transactions that lock all hot rows, as DDL locks whole tables. */
  readonly exclusive: number;
  /** Share of transactions that wait for every member (`remote_apply`). */
  readonly everywhere: number;
  /** Share of transactions that wait for the write lease. */
  readonly leased: number;
  readonly lease: { readonly slice: number; readonly patience: number; readonly pairCost?: number };
  /** Share of SERIALIZABLE transactions. */
  readonly serializable: number;
  /** Share of transactions that PostgreSQL cannot prepare. */
  readonly unprepared: number;
  /** Share of transactions that their clients prepare, to be ended through any node. */
  readonly twoPhase: number;
  readonly raftTick: number;
  readonly beatInterval: number;
  readonly heartbeatTimeout: number;
  readonly resendAfter: number;
  readonly voteTimeout: number;
  readonly decisionTimeout: number;
  readonly minimumMembers: number;
  /** The interval between two scans for abandoned prepared transactions. */
  readonly sweepInterval: number;
  /** The number of entries after which a node compacts its log. Small values force transfers of snapshots. */
  readonly compactEvery: number;
  readonly retainEntries: number;
  readonly recentCommits: number;
  readonly maxUncommittedBytes: number;
  readonly decodeLatency: number;
  readonly fsync: number;
  /** Share of nodes whose proxy has an older version until its first restart. */
  readonly outdated: number;
  /** The limits of a group of transactions; see Announcements. */
  readonly groups: GroupLimits;
  /** The possible numbers of committers. A proxy picks one at each start. */
  readonly lanes: readonly number[];
  /** Whether replays of catch-up conflict although their transactions did not, as in a table without a key. */
  readonly hasIdenticalRows: boolean;
  /** Undefined if no node measures its health, so that only the timeouts exclude a node. */
  readonly health: HealthSettings | undefined;
  readonly followWriter: number;
  /** Whether the nodes' files have a setting of the cluster, and change it. */
  readonly hasClusterSettings: boolean;
  /** Whether some transactions hold an advisory lock until they end. */
  readonly hasTransactionLocks: boolean;
}

export function drawSettings(rng: Rng, seed: number): SimSettings {
  const nodes = rng.pick([1, 2, 3, 3, 3, 3, 3, 3, 4, 5]);
  const majority = Math.floor(nodes / 2) + 1;
  const beatInterval = rng.pick([20, 40, 60]);
  return {
    nodes,
    hasFollower: [16, 19, 22].includes(seed % 23),
    hasIdenticalRows: seed % 8 === 4,
    health: seed % 3 === 2 ? { excludeImpaired: true, excludeEarly: seed % 6 === 5, slowThreshold: 80 } : undefined,
    followWriter: seed % 12 === 11 ? 50 : 0,
    hasClusterSettings: seed % 8 === 0,
    hasTransactionLocks: seed % 10 === 9,
    begins: rng.chance(0.3),
    clientsPerNode: rng.pick([1, 2, 3, 6]),
    thinkTime: rng.pick([5, 20, 60]),
    hotKeys: rng.pick([1, 2, 4]),
    everywhere: rng.pick([0, 0.2, 0.5]),
    raftTick: rng.pick([15, 25]),
    beatInterval,
    heartbeatTimeout: 120 + beatInterval * rng.pick([2, 4, 8]),
    resendAfter: rng.pick([60, 120, 200]),
    voteTimeout: rng.pick([200, 400, 800]),
    decisionTimeout: rng.pick([500, 1500]),
    // In a cluster of two, one node may continue alone, as in production.
    minimumMembers: rng.chance(0.7) || nodes <= 2 ? 1 : majority,
    sweepInterval: rng.pick([40, 150, 500]),
    compactEvery: rng.pick([3, 10, 40, 1000]),
    retainEntries: rng.pick([0, 2, 20]),
    recentCommits: rng.pick([5, 10, 10_000]),
    maxUncommittedBytes: rng.chance(0.2) ? 700 : 1 << 20,
    decodeLatency: rng.pick([0.5, 3]),
    fsync: rng.pick([0.3, 2]),
    lockClientsPerNode: rng.pick([0, 1, 2, 3]),
    lanes: rng.pick([[1], [1], [4], [1, 2, 4]]),
    exclusive: rng.pick([0, 0, 0.02, 0.1]),
    outdated: rng.pick([0, 0.4, 1]),
    groups: {
      members: rng.pick([1, 2, 100, 100]),
      bytes: 1e9,
      overlapping: seed % 10 === 3 ? 3 : 0,
      maxDelay: rng.pick([20, 100, 100]),
      conflicts: rng.pick([0.15, Infinity, Infinity]),
    },
    serializable: rng.pick([0, 0, 0.3, 1]),
    unprepared: rng.pick([0, 0.05, 0.3]),
    twoPhase: rng.pick([0, 0, 0.05, 0.3]),
    leased: rng.pick([0, 0, 0.5, 1]),
    lease: { slice: rng.pick([5, 40]), ...rng.pick([{ patience: 100 }, { patience: 200, pairCost: 4 }]) },
  };
}
