const FOLLOWING = 'src/cluster/core/following.ts';

/** Deliberate faults of followers; see mutations.ts. */
export const FOLLOWER_MUTATIONS = [
  {
    name: 'admits a follower',
    edits: [
      ['src/cluster/core/membership.ts', 'if (this.#node.settings.follower === undefined) this.#ask', 'this.#ask'],
      ['src/cluster/core/node-list.ts', 'if (!this.#configured.includes(node)) return false;', ''],
    ],
  },
  {
    name: 'a follower dates its data by the arrival of the read index',
    edits: [[FOLLOWING, 'push({ at: askedAt, index })', 'push({ at: this.#node.instant, index })']],
  },
  {
    name: 'a follower serves reads before it has committed the read index',
    edits: [[FOLLOWING, 'takeCommitted(this.#answers, committed)', 'this.#answers.pop()']],
  },
  {
    name: 'a follower cancels a report at once',
    edits: [[FOLLOWING, 'this.#node.instant - oldest.at >= this.#settings.maxReplayDelay', 'true']],
  },
  {
    name: 'a follower never cancels a report',
    edits: [[FOLLOWING, 'this.#node.instant - oldest.at >= this.#settings.maxReplayDelay', 'false']],
  },
  {
    name: 'a follower commits out of order',
    edits: [['test/sim/replica.ts', 'node.isFollower ? 1 :', 'node.isFollower ? 4 :']],
  },
  {
    name: 'commits overlapping schema changes that a follower must repeat',
    edits: [['src/cluster/core/node-context.ts', '(this.settings.followers?.length ?? 0)', '0']],
  },
] as const;
