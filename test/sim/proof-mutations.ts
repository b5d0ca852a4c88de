const GRANTED = 'src/cluster/core/proof/granted-proofs.ts';
const OWN = 'src/cluster/core/proof/own-proof.ts';

/** Deliberate faults that allow stale reads; see mutations.ts. */
export const PROOF_MUTATIONS = [
  {
    name: 'excludes a node whose proof is valid',
    edits: [['src/cluster/core/exclusions.ts', "if (!proofs.granted.hasEnded(node)) return 'waits';", '']],
  },
  {
    name: 'relies on a proof that has ended',
    edits: [[OWN, 'askedAt + USABLE * this.#duration', 'Infinity']],
  },
  {
    name: 'keeps a revoked proof',
    edits: [[OWN, 'this.#until = -Infinity;', '']],
  },
  {
    name: 'forgets the proofs of the previous leader',
    edits: [[GRANTED, 'this.#electedAt + this.#view.durationOf(node)', '0']],
  },
  {
    name: 'notifies when one other member has committed',
    edits: [['src/cluster/core/visibility.ts', 'this.#otherMembers.every(', 'this.#otherMembers.some(']],
  },
] as const;
