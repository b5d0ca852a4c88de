import { PgError } from '../../runtime/errors.ts';
import { answered, settled } from '../context.ts';
import type { ContextWith, Coroutine } from '../context.ts';
import { showPrepared } from './transactions/two-phase.ts';
import { literal } from '../../runtime/sql-text.ts';
import type { Questions } from '../query/questions.ts';
import { waitForResult } from '../wait.ts';

type QuestionsContext = ContextWith<'ensureGid'>;

/** The setting from which the SQL functions read their results; see catalog/sql/transactions/outcome.sql. */
const SETTING = 'multimaster.answers';

interface Answers {
  readonly current: string | null;
  readonly token: string;
  readonly outcomes: Record<string, string>;
  readonly inDoubt: readonly object[];
  /** The data of the cluster views; see catalog/sql/monitoring/cluster-views.sql. */
  readonly cluster?: object;
  readonly error?: Pick<PgError, 'sqlstate' | 'message' | 'detail' | 'hint'>;
}

/**
 * Supplies the results of multimaster.outcome(), current_gid(), in_doubt(), token() and the cluster views, which only
 * the proxy knows. Before a statement that names one of them, the results are stored in a setting of the session.
 * Returns the error with which the statement must be refused, if any.
 */
export function* answerQuestions(
  context: QuestionsContext,
  { names, extended, asksViews, prepared }: Questions,
): Coroutine<PgError | undefined> {
  const style = extended ? 'extended' : 'simple';
  const refusal = prepared ? yield* showPrepared(context, style) : undefined;
  if (refusal !== undefined || names === undefined) return refusal;
  yield* settled(context);
  const answers = yield* waitForResult(context, 'cluster state', lookUp(context, names, asksViews));
  const sql = `SELECT pg_catalog.set_config('${SETTING}', ${literal(JSON.stringify(answers))}, false)`;
  const set = context.inject(style, sql);
  yield* answered(set);
  // In a failed transaction block, the server refuses the statement, and `takeOwnFailure` supplies the cause.
  return context.link.status === 'E' ? undefined : set.error;
}

async function lookUp(context: QuestionsContext, names: ReadonlySet<string>, asksViews: boolean): Promise<Answers> {
  const current = context.link.status === 'T' && !context.commits.isFollower ? reveal(context) : null;
  const token = context.commits.reads.token();
  const outcomes: Record<string, string> = {};
  const inDoubt = context.commits.inDoubt();
  const all = { current, token, outcomes, inDoubt, ...(asksViews && { cluster: context.commits.overview() }) };
  try {
    for (const name of names) outcomes[name] = await context.commits.outcome(name);
    return all;
  } catch (failure) {
    const error = failure instanceof PgError ? failure : new PgError('XX000', (failure as Error).message);
    const { sqlstate, message, detail, hint } = error;
    return { ...all, error: { sqlstate, message, detail, hint } };
  }
}

function reveal(context: QuestionsContext): string {
  const gid = context.ensureGid();
  context.commits.reveal(gid);
  context.transaction.mark('gid revealed');
  return gid;
}
