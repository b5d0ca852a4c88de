import { gidsIn } from '../commit/core/commit-queue.ts';
import type { LogSnapshot } from '../commit/core/log-state.ts';
import type { LogEntry } from '../commit/core/types.ts';
import { parseGid, type GidParts } from '../commit/gid.ts';
import type { LogIndex, NodeId } from '../runtime/ids.ts';

type Bounds = NonNullable<LogSnapshot['commitClocks']>;

const CHECKPOINTS_PER_STEP = 16;
/**
 * About a year, in the units of a gid's clock reading. CompactedCommits keeps the highest committed reading, to prove
 * that a gid with a higher reading was not committed. Gids under the write lease are backdated by ten years, so they
 * would always be below an overall maximum. Each period therefore has its own maximum.
 */
const PERIOD = 2 ** 45;

const covers = (bound: number, clock: number): boolean =>
  clock <= bound && Math.floor(clock / PERIOD) === Math.floor(bound / PERIOD);

/**
 * Proves that a transaction was not committed by any log entry that compaction has removed.
 *
 * For each node's latest epoch, this class keeps a _bound_: the highest clock reading in any committed gid. A gid with
 * a higher reading was not committed, however wrong the clock was. If the log's snapshot has no bound for a node,
 * nothing can be proven for that node until its next admission.
 */
export class CompactedCommits {
  readonly #bounds: Map<NodeId, Bounds[number]>;
  /**
   * Copies of `#bounds` as of earlier log indexes. `excludes` needs the bounds as of the log's first entry. That entry
   * is older than the snapshot, because compaction keeps some of the entries that the snapshot covers.
   */
  readonly #checkpoints: { readonly index: number; readonly bounds: Bounds }[];
  readonly #interval: number;

  /** `step` is the number of entries between two compactions. */
  constructor(snapshot: LogSnapshot | undefined, step: number) {
    this.#bounds = new Map(snapshot?.commitClocks?.map((bound) => [bound[0], bound]));
    this.#checkpoints = [{ index: snapshot?.index ?? 0, bounds: this.bounds }];
    this.#interval = Math.ceil(step / CHECKPOINTS_PER_STEP);
  }

  get bounds(): Bounds {
    return [...this.#bounds.values()];
  }

  apply({ index, command }: LogEntry): void {
    if (command?.type === 'admit') this.#bounds.set(command.node, [command.node, index, []]);
    if (command?.type === 'commit') for (const gid of gidsIn(command)) this.#raise(parseGid(gid));
    if (index % this.#interval !== 0) return;
    if (this.#checkpoints.push({ index, bounds: this.bounds }) > 2 * CHECKPOINTS_PER_STEP) this.#checkpoints.shift();
  }

  /** Whether it is certain that the transaction was not committed before log index `firstIndex`. */
  excludes({ node, epoch, clock }: GidParts, firstIndex: LogIndex): boolean {
    const bounds = this.#checkpoints.find(({ index }) => index >= firstIndex - 1)?.bounds ?? [];
    return bounds.some(
      ([id, admission, highest]) =>
        id === node && admission === epoch && !highest.some((bound) => covers(bound, clock)),
    );
  }

  #raise(parts: GidParts | undefined): void {
    if (parts === undefined) return;
    const { node, epoch, clock } = parts;
    const [, admission, highest = []] = this.#bounds.get(node) ?? [];
    if (admission !== epoch || highest.some((bound) => covers(bound, clock))) return;
    this.#bounds.set(node, [node, epoch, [...highest.filter((bound) => !covers(clock, bound)), clock]]);
  }
}
