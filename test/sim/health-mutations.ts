const ASSESSMENT = 'src/cluster/core/health/assessment.ts';
const HEALTH = 'src/cluster/core/health/health.ts';
const SPEED = 'src/cluster/core/health/speed-record.ts';

/** Deliberate faults in the handling of impaired nodes; see mutations.ts. */
export const HEALTH_MUTATIONS = [
  {
    name: 'admits a node that is still slow',
    edits: [[ASSESSMENT, 'others.length >= this.#copies', 'false']],
  },
  {
    name: 'admits a node whose link is still down',
    edits: [[ASSESSMENT, 'if (this.#connected.some((other) => !this.#links.isUp(node, other))) return true;', '']],
  },
  {
    name: 'excludes slow nodes down to one copy',
    edits: [[ASSESSMENT, 'quicker.length >= this.#copies', 'quicker.length >= 1']],
  },
  {
    name: 'excludes a silent node early down to one copy',
    edits: [[ASSESSMENT, 'listeners.length < this.#copies', 'false']],
  },
  {
    name: 'a slow leader keeps the leadership',
    edits: [[HEALTH, 'this.#speeds.get(self)?.slowness !== undefined', 'false']],
  },
  {
    name: 'a leader outside the connected majority keeps the leadership',
    edits: [[HEALTH, 'this.#now - this.#couldLeadAt > UNFIT_AFTER * this.#timeout', 'false']],
  },
  {
    name: 'a slow node returns without probation',
    edits: [[SPEED, 'quickFor < this.#probationLength', 'false']],
  },
] as const;
