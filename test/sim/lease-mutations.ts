import type { Mutation } from './mutations.ts';

const LEASE = 'src/cluster/core/lease/whole-lease.ts';
const LONG = 'src/cluster/core/lease/long-transactions.ts';
const MIGRATIONS = 'src/cluster/core/lease/migrations.ts';
const CLAIMS = 'src/cluster/core/lease';

export const LEASE_MUTATIONS: readonly Mutation[] = [
  {
    name: 'admits transactions after the slice',
    edits: [[LEASE, 'if (!isOpen && !this.#long.has(gid)) continue;', '']],
  },
  {
    name: 'hands the lease to the first node that waits',
    edits: [[LEASE, 'nodes.find((node) => node > this.#self) ?? nodes.at(0)', 'nodes.at(0)']],
  },
  {
    name: 'hands the lease over without stand-ins',
    edits: [[LEASE, 'this.#view.shareLocks(gid);', '']],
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
    edits: [[LEASE, 'for (const gid of this.#queued) this.#contest(gid);\n      this.#progressAt = now;', '']],
  },
  {
    name: 'keeps the migration of a dead node pending',
    edits: [[MIGRATIONS, 'this.onReport(node, [], now);', 'continue;']],
  },
  {
    name: 'lets one node keep a scope for which another waits',
    edits: [[`${CLAIMS}/claim-table.ts`, 'if (!queues.leads(earlier.entry.claim.gid, claim.gid)) return earlier;', '']],
  },
  {
    name: 'grants a scope between two rounds although another node holds it',
    edits: [[`${CLAIMS}/claim-table.ts`, ' || request.conflicts.size > 0', '']],
  },
  {
    name: 'lets statements on two nodes wait for one stand-in',
    edits: [[`${CLAIMS}/passing.ts`, 'queues ? Infinity :', 'queues ? 0 :']],
  },
  {
    name: 'gives up a new key for stand-ins',
    edits: [[`${CLAIMS}/own-claim.ts`, "mode === 'key' ? unlisted.written : unlisted.whole", 'unlisted.whole']],
  },
  {
    name: 'grants scopes before all members have reported theirs',
    edits: [[`${CLAIMS}/arbiter.ts`, 'reporters.every(({ isKnown }) => isKnown)', 'true']],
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
];
