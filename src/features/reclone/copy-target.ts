import type { NodeId } from '../../runtime/ids.ts';
import type { CopyRequest } from '../../cluster/messages.ts';

export type CopyMethod = CopyRequest['method'];

/**
 * The staging area for a copy of another node's data. A complete copy replaces this node's data when the proxy next
 * starts.
 */
export interface CopyTarget {
  readonly method: CopyMethod;
  /** A description of the staging area, for log messages. */
  readonly place: string;
  /** Whether there is a complete copy whose installation has not begun or not finished. */
  isInstallPending(): Promise<boolean>;
  /** Whether the copy can be installed now. */
  canInstall(): Promise<boolean>;
  /** Builds the request for the donor. Rejects if this node cannot receive a copy now. */
  request(): Promise<CopyRequest>;
  /** Starts a new copy, and removes the remains of an earlier copy. `total` is the donor's size estimate in bytes. */
  begin(total: number): Promise<CopyReceiver>;
  /** Removes an incomplete copy. */
  discard(): Promise<void>;
}

/** Writes the bytes of one copy to the staging area. */
export interface CopyReceiver {
  /** Writes the next bytes, and resolves when the receiver is ready for more. */
  push(bytes: Buffer): Promise<void>;
  /**
   * Verifies the copy after the last `push`, and does the work that can precede its installation. Rejects if the copy
   * is incomplete.
   */
  finish(): Promise<void>;
  /** Durably marks the copy as complete. From then on it will replace this node's data, even after a crash. */
  complete(): Promise<void>;
  /** Aborts the work in progress. */
  abandon(): void;
}

/** A method and a donor with which to attempt a copy. */
export interface Choice {
  readonly method: CopyMethod;
  readonly donor: NodeId;
}

/**
 * Chooses the method and donor for the next attempt to copy. `methods` and `donors` are in order of preference.
 *
 * 1. It takes the first method for which some donor may be compatible, and returns undefined if there is none.
 * 2. Among those donors, it takes the first that is not in `failed`.
 * 3. If they are all in `failed`, it removes them from that set and takes the first.
 */
export function chooseCopy(
  methods: readonly CopyMethod[],
  donors: readonly NodeId[],
  failed: Set<NodeId>,
  isIncompatible: (choice: Choice) => boolean,
): Choice | undefined {
  for (const method of methods) {
    const usable = donors.filter((donor) => !isIncompatible({ method, donor }));
    if (usable.length === 0) continue;
    if (usable.every((donor) => failed.has(donor))) for (const donor of usable) failed.delete(donor);
    return { method, donor: usable.find((one) => !failed.has(one)) ?? usable[0] };
  }
  return undefined;
}
