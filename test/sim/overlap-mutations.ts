const MAIN_WRITER = 'src/cluster/core/main-writer.ts';

/** Deliberate faults in the steps that save round trips; see mutations.ts. */
export const OVERLAP_MUTATIONS = [
  {
    name: 'keeps its roles from the main writer',
    edits: [[MAIN_WRITER, 'state.role.offerTo(writer);', '']],
  },
  {
    name: 'takes a simple majority for the main writer',
    edits: [[MAIN_WRITER, '[0.9, 0.75]', '[0.6, 0.6]']],
  },
  {
    name: 'appends an UNLOCK without its COMMIT',
    edits: [['src/commit/core/log-state.ts', '!this.#recent.has(command.after)', 'false']],
  },
  {
    name: 'answers a release before its UNLOCK is in the log',
    edits: [['src/cluster/core/lock-agent.ts', 'isDone: false', 'isDone: true']],
  },
  {
    name: 'overlaps a group that it never announces',
    edits: [
      [
        'src/cluster/core/announcements.ts',
        'idle)) return this.#takeGroup();',
        'idle)) return void this.#takeGroup();',
      ],
    ],
  },
] as const;
