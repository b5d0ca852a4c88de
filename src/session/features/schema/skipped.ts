import { readParameters } from '../../../wire/frontend-fields.ts';
import type { Style } from '../../backend/injected.ts';
import type { Prepared } from '../../backend/statements.ts';
import { rollBack } from '../../commit/rollback.ts';
import type { Context, Coroutine } from '../../context.ts';

/**
 * Ends an implicit transaction of `statements` statements if PostgreSQL has skipped them all, because of IF EXISTS or
 * IF NOT EXISTS. Returns false if the transaction needs a commit instead.
 *
 * The other nodes would not replay these statements. The transaction is rolled back, because its WAL has their
 * announcements, which a COMMIT on this node alone would show as a write that bypassed the proxy.
 */
export function* endIfSkipped(context: Context, style: Style, statements: number): Coroutine<boolean> {
  const { transaction, classifier, phase } = context;
  if (transaction.schema.skipped !== statements || phase.isAborted()) return false;
  // A user's event trigger fires even for a skipped statement, and a rollback would undo its SET.
  if (classifier.hasEventTriggers || classifier.changingSince !== undefined) return false;
  yield* rollBack(context, style);
  // The transaction may have lost a conflict meanwhile, which no longer matters.
  if (phase.isAborted()) phase.abortEnded();
  context.hooks.count('read_only');
  return true;
}

/**
 * Counts the statements of a batch for `endIfSkipped`. The batch must do nothing but run schema statements. The input
 * of a parameter, or the analysis of a statement that does not run, could call a function that writes.
 */
export class SchemaBatch {
  #executions = 0;
  #isOnlySchema: boolean;
  /** The statement that has been analyzed, and has not run since. */
  #pending: Prepared | undefined;

  /** `isWhole` is false if the first messages of the batch are unknown. */
  constructor(isWhole: boolean) {
    this.#isOnlySchema = isWhole;
  }

  /** The number of statements, or zero if the batch has done anything else. */
  get statements(): number {
    return this.#isOnlySchema && this.#pending === undefined ? this.#executions : 0;
  }

  /** Call this for Parse, Describe and Bind. `bind` is the Bind message. */
  willAnalyze(prepared: Prepared, bind?: Buffer): void {
    this.#isOnlySchema &&=
      prepared.kind.type === 'ddl' &&
      (this.#pending ?? prepared) === prepared &&
      (bind === undefined || readParameters(bind)?.length === 0);
    this.#pending = prepared;
  }

  willExecute(prepared: Prepared): void {
    this.#isOnlySchema &&= this.#pending === prepared;
    this.#pending = undefined;
    this.#executions++;
  }
}
