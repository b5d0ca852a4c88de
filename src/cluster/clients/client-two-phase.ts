import type { CoordinatorOutcome } from '../../commit/core/coordinator.ts';
import * as reports from '../../commit/core/reports.ts';
import { PgError } from '../../runtime/errors.ts';
import type { Gid, LogIndex, NodeId } from '../../runtime/ids.ts';
import type { Finish, PreparedXact, TwoPhase } from '../../ports/two-phase.ts';
import type { Finished } from '../core/finisher.ts';
import { toPgError } from '../error-reports.ts';
import type { LocalNode } from '../ports.ts';
import { OutcomeUnavailable, type Outcomes } from './outcomes.ts';

export interface ClientTwoPhaseOptions {
  readonly node: () => Pick<LocalNode, 'core' | 'step'>;
  readonly self: NodeId;
  readonly outcomes: Pick<Outcomes, 'readUpToNow'>;
  /** Returns the current name of a database, given its key in the log. */
  readonly nameOf: (database: string) => string;
}

const NOT_OWNER = new PgError('42501', 'permission denied to finish prepared transaction', {
  hint: 'Must be superuser or the user that prepared the transaction.',
});
const OTHER_DATABASE = new PgError('0A000', 'prepared transaction belongs to another database', {
  hint: 'Connect to the database where the transaction was prepared to finish it.',
});

/**
 * Lists, commits and rolls back client-prepared transactions for this node's sessions, with PostgreSQL's own errors.
 */
export class ClientTwoPhase implements TwoPhase {
  readonly #options: ClientTwoPhaseOptions;
  readonly #finishing = new Map<Gid, (outcome: CoordinatorOutcome) => void>();

  constructor(options: ClientTwoPhaseOptions) {
    this.#options = options;
  }

  known(): readonly PreparedXact[] {
    const { node, nameOf } = this.#options;
    const prepared = node().core.logState.clientPrepared.list();
    return prepared.map(({ gid, name, owner, time, database }) => ({
      gid,
      name,
      owner,
      time,
      database: nameOf(database),
    }));
  }

  async refresh(): Promise<PgError | undefined> {
    try {
      await this.#options.outcomes.readUpToNow();
      return undefined;
    } catch (error) {
      if (!(error instanceof OutcomeUnavailable)) throw error;
      return new PgError('57P03', 'could not determine which transactions are prepared', {
        detail: `Node ${this.#options.self}: ${error.message}.`,
        hint: 'Retry on any node when a majority of the nodes is reachable.',
      });
    }
  }

  async finish({ name, commit, database, role, isSuperuser, level }: Finish): Promise<LogIndex | PgError> {
    // Catch up with the log first. A lagging node might wrongly answer "does not exist", which a transaction manager
    // treats as final.
    const unavailable = await this.refresh();
    if (unavailable !== undefined) return unavailable;
    const node = this.#options.node();
    const prepared = node.core.logState.clientPrepared.named(name);
    if (prepared === undefined) return toPgError(reports.notPrepared(name));
    const { gid } = prepared;
    if (this.#finishing.has(gid)) return new PgError('55000', `prepared transaction with identifier "${name}" is busy`);
    if (prepared.owner !== role && !isSuperuser) return NOT_OWNER;
    if (prepared.database !== database) return OTHER_DATABASE;
    const answer = new Promise<CoordinatorOutcome>((resolve) => this.#finishing.set(gid, resolve));
    node.step({ type: 'finish', gid, name, commit, everywhere: level === 'remote_apply' });
    const outcome = await answer;
    return outcome.type === 'committed' ? outcome.index : toPgError(outcome.error);
  }

  onFinished({ gid, outcome }: Finished): void {
    this.#finishing.get(gid)?.(outcome);
    this.#finishing.delete(gid);
  }
}
