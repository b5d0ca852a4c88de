/** Decides whether one server could have given the answers that a target gave, as a check of linearizability does. */
import { same, type Difference } from '../compare.ts';
import type { Answer } from '../session.ts';
import type { Outcome, Reference, State } from './reference.ts';
import { describeStep, type Statement } from './schedule.ts';

/** A statement that was sent to the target. */
export interface Call {
  readonly statement: Statement;
  /** The statements that had been answered when this one was sent. */
  readonly after: readonly Statement[];
  readonly answer: Answer | undefined;
}

export const isPending = ({ answer }: Call): boolean => answer === undefined;

/** Yields every state that one server reaches with the calls' answers. A pending call may get any answer. */
async function* statesOf(reference: Reference, calls: readonly Call[], state: State): AsyncGenerator<State> {
  yield state;
  for (const { statement, answer } of eligible(calls, state)) {
    const { outcome, next } = await reference.attempt(state, statement);
    if (outcome !== 'waits' && (answer === undefined || same(answer.lines, outcome.lines)))
      yield* statesOf(reference, calls, next);
  }
}

const eligible = (calls: readonly Call[], { order }: State): Call[] =>
  calls.filter(({ statement, after }) => !order.includes(statement) && after.every((one) => order.includes(one)));

/** Yields every state that one server can be in when exactly the answered calls have finished. */
export async function* explanations(reference: Reference, calls: readonly Call[]): AsyncGenerator<State> {
  const answered = calls.filter((call) => !isPending(call));
  for await (const state of statesOf(reference, answered, reference.initial))
    if (state.order.length === answered.length) yield state;
}

/** Reports an answer that no order explains, even if pending calls have finished and their answers are in transit. */
export async function wrongAnswer(reference: Reference, calls: readonly Call[]): Promise<Difference | undefined> {
  const answered = calls.filter((call) => !isPending(call));
  const unexplained = ({ order }: State): number =>
    answered.filter(({ statement }) => !order.includes(statement)).length;
  let best = reference.initial;
  for await (const state of statesOf(reference, [...answered, ...calls.filter(isPending)], best)) {
    if (unexplained(state) === 0) return undefined;
    if (unexplained(state) < unexplained(best)) best = state;
  }
  const [{ statement, answer }] = eligible(answered, best);
  const { outcome } = await reference.attempt(best, statement);
  return {
    kind: kindOf(outcome, answer!),
    lines: [describeStep(statement), `one server: ${describe(outcome)}`, `cluster: ${describe(answer!)}`],
  };
}

function kindOf(wanted: Outcome, { errors }: Answer): string {
  const code = errors.at(0)?.slice(0, 5);
  // A violated constraint is a result of the data. Any other error is wrong whether or not the statement should wait.
  if (code !== undefined && !code.startsWith('23')) return `error ${code}`;
  return wanted === 'waits' ? 'missing wait' : 'wrong result';
}

const describe = (outcome: Outcome): string =>
  outcome === 'waits' ? outcome : [...outcome.lines, ...outcome.errors].join(', ');
