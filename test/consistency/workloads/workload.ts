import type pg from 'pg';
import type { Rng } from '../../sim/rng.ts';
import type { CommitOrder, Level } from '../levels.ts';
import type { Session } from '../session.ts';

export interface Finding {
  readonly kind: string;
  readonly detail: string;
}

/** One run of a workload on one target at one level. */
export interface Workload {
  /** Runs one or a few transactions in a session. */
  step(session: Session, rng: Rng): Promise<void>;
  /**
   * Checks the result after all sessions have ended and all nodes have caught up. `nodes` has a client for each node.
   */
  finish(nodes: readonly pg.Client[]): Promise<{ readonly reads: number; readonly findings: readonly Finding[] }>;
}

export interface WorkloadKind {
  readonly name: string;
  /** The statements that create the tables. The tables are dropped and created again before every run. */
  readonly schema: readonly string[];
  /** Whether writers wait until every node shows what they wrote. */
  readonly remoteApply?: boolean;
  /** The mean pause of a session between two steps. */
  readonly pauseMs?: number;
  create(): Workload;
  /** Whether this kind of finding is an error at the given isolation level and commit order. */
  forbids(kind: string, level: Level, order: CommitOrder): boolean;
}

export const always = (): boolean => true;
