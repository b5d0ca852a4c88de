const GRANTED = 'src/cluster/core/proof/granted-proofs.ts';
const OWN = 'src/cluster/core/proof/own-proof.ts';
const ORDER = 'src/cluster/core/reads/read-order.ts';
const ORIGIN_FIRST = 'src/cluster/core/reads/origin-first.ts';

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
  {
    name: 'does not wait for a commit that it has voted for',
    edits: [[ORDER, 'this.inFlight.add(gid, this.#node.instant);\n    return', 'return']],
  },
  {
    name: 'does not wait for its own commit after one promise',
    edits: [[ORDER, '!votes.every(hasPromised)', 'promises.length === 0']],
  },
  {
    name: 'commits before the origin although clients have come',
    edits: [[ORIGIN_FIRST, 'if (this.#mayHaveClients) {', 'if (false) {']],
  },
  {
    name: 'shows a new client what it has committed before the origin',
    edits: [[ORIGIN_FIRST, 'if (index > (this.#ahead.get(node)?.index ?? 0))', 'if (false)']],
  },
] as const;
