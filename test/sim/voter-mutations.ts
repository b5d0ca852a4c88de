const RAFT = 'src/consensus/core/raft-core.ts';
const NODE_LIST = 'src/cluster/core/node-list.ts';

/** Deliberate faults in the changes of the voters; see mutations.ts. */
export const VOTER_MUTATIONS = [
  {
    name: 'believes the voters of its file',
    edits: [
      [NODE_LIST, 'if (unlisted.length > 0)', 'if (false)'],
      [RAFT, 'this.#log.voters.last ?? this.#initialVoters', 'this.#initialVoters'],
    ],
  },
  {
    name: 'counts the vote of a removed node',
    edits: [[NODE_LIST, 'if (leaving !== undefined) return without(leaving);', '']],
  },
  {
    name: 'keeps the vote of a node that resigns',
    edits: [[NODE_LIST, 'removes: resigns ? self : this.#leaving', 'removes: this.#leaving']],
  },
] as const;
