import { performance } from 'node:perf_hooks';
import { CatchUpProgress } from '../../cluster/catch-up/catch-up-progress.ts';
import type { Stall } from '../../cluster/catch-up/catch-up-stall.ts';
import type { StatusParts } from './status-parts.ts';

/** The interval between log lines about the progress of catch-up, in milliseconds. */
const REPORT_EVERY = 5000;

/** Measures this node's catch-up. */
export class CatchUpWatch {
  readonly #parts: StatusParts;
  readonly #progress = new CatchUpProgress();
  #stall: Stall | undefined;
  #reported = 0;

  constructor(parts: StatusParts) {
    this.#parts = parts;
  }

  get progress(): CatchUpProgress['progress'] {
    return this.#progress.progress;
  }

  get stall(): Stall | undefined {
    return this.#stall;
  }

  /** Samples the progress of catch-up, and logs it periodically until this node has caught up. */
  sample(): void {
    const { node, commits, raft, catchUp, replica, log } = this.#parts;
    const now = performance.now();
    const { core } = node;
    const position = {
      now,
      // A follower is always a little behind, which counts only while it is not ready.
      isMember: commits.isFollower ? commits.isCurrent : core.state === 'member',
      decided: raft.status.commitIndex,
      committed: core.committed,
    };
    const hasCaughtUp = this.#progress.sample({ ...position, bytes: catchUp.bytesRead });
    const { progress } = this.#progress;
    this.#stall = catchUp.sampleStall(progress !== undefined && replica.isUp);
    if (hasCaughtUp) log.info({ committed: core.committed }, 'caught up with the cluster');
    if (progress === undefined || now - this.#reported < REPORT_EVERY) return;
    this.#reported = now;
    log.info(progress, 'catching up with the cluster');
  }
}
