import type { Mutation } from './mutations.ts';

const LEASE = 'src/cluster/core/lease';
const WHOLE = `${LEASE}/whole-lease.ts`;
const LONG = `${LEASE}/long-transactions.ts`;
const MIGRATIONS = `${LEASE}/migrations.ts`;

export const LEASE_MUTATIONS: readonly Mutation[] = [
  {
    name: 'admits transactions after the slice',
    edits: [[`${LEASE}/tickets.ts`, 'if (!isWithinSlice && !isLong) continue;', '']],
  },
  {
    name: 'hands the lease to the first node that waits',
    edits: [
      [`${LEASE}/lease-requests.ts`, 'nodes.find((node) => node > this.#settings.self) ?? nodes.at(0)', 'nodes.at(0)'],
    ],
  },
  {
    name: 'hands the lease over without stand-ins',
    edits: [[WHOLE, 'this.#unscoped.shareLocks(gid);', '']],
  },
  {
    name: 'finds no deadlock between nodes',
    edits: [[LONG, 'if (holder === start) return path;', '']],
  },
  {
    name: 'keeps the stand-ins of a dead node',
    edits: [[LONG, 'for (const gid of origin.standIns.keys()) this.#drop(origin, gid);', '']],
  },
  {
    name: 'hands the lease over while a migration is in a lock queue',
    edits: [[WHOLE, 'this.#unscoped.clearLockQueues(patience, now);', '']],
  },
  {
    name: 'keeps the migration of a dead node pending',
    edits: [[MIGRATIONS, 'this.onReport(node, [], now);', 'continue;']],
  },
  {
    name: 'lets one node keep a scope for which another waits',
    edits: [
      [`${LEASE}/claim-table.ts`, 'if (!queues.hasPath(earlier.entry.claim.gid, claim.gid)) return earlier;', ''],
    ],
  },
  {
    name: 'grants a scope between two rounds although another node holds it',
    edits: [[`${LEASE}/claim-table.ts`, ' || request.conflicts.size > 0', '']],
  },
  {
    name: 'lets statements on two nodes wait for one stand-in',
    edits: [[`${LEASE}/verdict.ts`, 'queues ? Infinity :', 'queues ? 0 :']],
  },
  {
    name: 'steps back without waiting for the blocker',
    edits: [
      [
        `${LEASE}/step-backs.ts`,
        'return this.#suspended.has(entry);',
        'return this.#suspended.delete(entry) && false;',
      ],
    ],
  },
  {
    name: 'waits for the end of a blocker that has released the row',
    edits: [[`${LEASE}/node-claims.ts`, 'own.onRollbackOf(gid);', 'void own;']],
  },
  {
    name: 'steps back only on request after passing a statement',
    edits: [[`${LEASE}/own-claim.ts`, 'if (this.#hasPassed) this.#stepBack(now);', '']],
  },
  {
    name: 'steps back, and then passes a statement whose blocker has ended',
    edits: [[`${LEASE}/claim-table.ts`, 'this.#stepBacks.markUnblocked(onServers, now);', '']],
  },
  {
    name: 'gives up a new key for stand-ins',
    edits: [[`${LEASE}/own-claim.ts`, "mode === 'key' ? unlisted.written : unlisted.whole", 'unlisted.whole']],
  },
  {
    name: 'grants scopes before all members have reported theirs',
    edits: [[`${LEASE}/arbiter.ts`, "reporters.every(({ knowledge }) => knowledge.name !== 'none')", 'true']],
  },
  {
    name: 'forgets the deleted rows of a long transaction',
    edits: [[`${LEASE}/own-claim.ts`, 'this.claim.removedFrom = unlisted.removedFrom;', '']],
  },
  {
    name: 'relies on a stand-in that has failed',
    edits: [[LONG, 'sent.isHeld &&= isHeld;', '']],
  },
  {
    name: 'keeps using scopes after their recall',
    edits: [['src/session/claim.ts', 'this.#held = [];', '']],
  },
  {
    name: 'makes different rows overlap',
    edits: [
      [
        'src/sql/core/scopes.ts',
        'equalities, held)) return Overlap.none;',
        'equalities, held)) return Overlap.possible;',
      ],
    ],
  },
  {
    name: 'hands the lease over while tickets run',
    edits: [[WHOLE, 'this.#revokeAll();\n    return true;', 'return true;']],
  },
  {
    name: 'keeps a granted request open',
    edits: [[`${LEASE}/claim-table.ts`, 'this.#requests.delete(entry);\n    for (const request', 'for (const request']],
  },
  {
    name: 'relies on stand-ins from before a grant',
    edits: [[`${LEASE}/claim.ts`, "claim.standIns = 'none';", '']],
  },
];
