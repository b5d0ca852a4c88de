const AGREEMENT = 'src/cluster/core/settings-agreement.ts';
const HEALTH = 'src/cluster/core/health/health.ts';
const MEMBERSHIP = 'src/cluster/core/membership.ts';

/** Deliberate faults in the cluster's settings, and in the handling of servers that cannot commit; see mutations.ts. */
export const SETTINGS_MUTATIONS = [
  {
    name: 'records a setting that only a majority has',
    edits: [[AGREEMENT, 'countOf(best) === nodes.length', 'countOf(best) > nodes.length / 2']],
  },
  {
    name: 'does not report its settings to a restarted peer',
    edits: [[AGREEMENT, 'this.#sent.delete(peer);', '']],
  },
  {
    name: 'admits a node that cannot apply a setting',
    edits: [[AGREEMENT, 'recorded[one] !== file.values[one]', 'false']],
  },
  {
    name: 'leaves for a shortage that all share',
    edits: [[HEALTH, 'able.length >= minimumMembers', 'true']],
  },
  {
    name: 'returns during a shortage',
    edits: [[MEMBERSHIP, 'if (this.#obstacle !== undefined) return;', '']],
  },
] as const;
