import { PgError } from '../../../runtime/errors.ts';
import { UNREPEATABLE } from '../../../sql/unrepeatable.ts';
import { errorResponse } from '../../../wire/backend-messages.ts';
import type { Style } from '../../backend/injected.ts';
import type { InjectedSegment } from '../../backend/segments.ts';
import { SelectList, type NamedRow } from '../../backend/select-list.ts';
import type { Demand } from '../../backend/statements.ts';
import { failureOf } from '../../commit/rollback.ts';
import { answered, type BaseContext, type Coroutine } from '../../context.ts';

/** Counts the client's named portals. A function may fetch from them, and no rollback restores their positions. */
const CURSORS = `(SELECT pg_catalog.count(*) FROM pg_catalog.pg_cursor() c
WHERE c.name OPERATOR(pg_catalog.<>) ALL ('{"",_pgmm}'::pg_catalog.text[]))`;
const PREPARED = `pg_catalog.pg_prepared_statement() p WHERE p.name OPERATOR(pg_catalog.<>) '_pgmm'`;
/**
 * Finds the prepared statements that must not run twice. The proxy does not know the text behind an EXECUTE. The text
 * includes the statement's own PREPARE, which does not count.
 */
const HAS_UNREPEATABLE = `EXISTS (SELECT FROM ${PREPARED}
AND pg_catalog.regexp_replace(p.statement, 'prepare', '', 'gi') OPERATOR(pg_catalog.~*) '${UNREPEATABLE.source}')`;
/** A value that every PREPARE and DEALLOCATE changes. */
const PREPARED_STATE = `(SELECT ROW(pg_catalog.count(*), pg_catalog.max(p.prepare_time)) FROM ${PREPARED})`;

const NOT_UNDONE = new PgError('40001', 'could not serialize access due to concurrent update', {
  detail: 'The statement had to run again after a lock wait, but it had already run PREPARE or DEALLOCATE.',
  hint: 'The transaction might succeed if retried. A rollback does not restore prepared statements.',
});

type Column = 'cursors' | 'hasUnrepeatable' | 'lockTimeout' | 'preparedState';

/** Checks the backend's state before and after an attempt that may step back (step-back.ts). */
export class AttemptChecks {
  readonly #context: BaseContext;
  readonly #style: Style;
  readonly #hasNamedPortal: boolean;
  readonly #columns: SelectList<Column>;
  readonly #query: InjectedSegment;

  /** Sends the query that must precede the attempt. */
  constructor(
    context: BaseContext,
    statement: { readonly style: Style; readonly demand: Demand; readonly portal?: string },
  ) {
    const { style, demand, portal = '' } = statement;
    const { source } = demand;
    const analyzer = context.transaction.lease.analysis?.analyzer;
    const mayCatch = source === undefined || analyzer?.mayCatchLockTimeout(source, context.link) !== false;
    this.#context = context;
    this.#style = style;
    this.#hasNamedPortal = portal !== '';
    this.#columns = new SelectList({
      cursors: CURSORS,
      hasUnrepeatable: /\bexecute\b/i.test(source?.text.toString('latin1') ?? '') ? HAS_UNREPEATABLE : undefined,
      // The proxy raises the timeout of its own wait outside the statement, where no handler can catch it.
      lockTimeout: mayCatch ? `pg_catalog.current_setting('lock_timeout')` : undefined,
      // Only unknown code can hide a PREPARE, and all such code counts as catching.
      preparedState: mayCatch ? PREPARED_STATE : undefined,
    });
    this.#query = context.injectFixed(style, `SELECT ${this.#columns.sql}`);
  }

  get #before(): NamedRow<Column> {
    return this.#columns.read(this.#query.rows.at(0));
  }

  get allowStepBack(): boolean {
    const { cursors, hasUnrepeatable, lockTimeout } = this.#before;
    return cursors === (this.#hasNamedPortal ? '1' : '0') && hasUnrepeatable !== 't' && (lockTimeout ?? '0') === '0';
  }

  /** Called after the rollback to the savepoint. Returns an error if the next attempt would find a different state. */
  *verifyUndone(): Coroutine<Buffer | undefined> {
    const { preparedState } = this.#before;
    if (preparedState === null) return undefined;
    const after = this.#context.injectFixed(this.#style, `SELECT ${PREPARED_STATE}`);
    yield* answered(after);
    if (after.failed !== undefined) return failureOf(this.#context, after.failed);
    return after.rows[0][0] === preparedState ? undefined : errorResponse(NOT_UNDONE);
  }
}
