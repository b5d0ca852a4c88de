import { compareNodes, only, same, type Difference } from '../compare.ts';
import { inSession, type Target } from '../target.ts';
import { explanations, isPending, wrongAnswer, type Call } from './history.ts';
import { Reference, type State } from './reference.ts';
import { clientsOf, describeStep, statementsOf, type Schedule, type Statement, type Step } from './schedule.ts';
import { contentsOf, creationOf, type Schema } from './schemas.ts';
import { Sessions } from './sessions.ts';

/** Times in milliseconds. Too short a `step` or `pause` can hide a difference, but cannot cause one. */
export interface Pace {
  /** How long the holders stay idle after each step while a statement waits. */
  readonly step: number;
  readonly pause: number;
  /** After this time, a statement that one server would finish counts as hung. */
  readonly hang: number;
}

/** The pause outlasts the longest timeout of the lease, which is five times the default `lease.patience`. */
export const DEFAULT_PACE: Pace = { step: 150, pause: 6500, hang: 20_000 };

/** Runs a schedule on `tested`, and returns the first event that the server `plain` could not have produced. */
export async function compare(
  [plain, tested]: readonly Target[],
  schema: Schema,
  schedule: Schedule,
  pace: Pace,
): Promise<Difference | undefined> {
  const clients = clientsOf(schedule);
  const reference = await Reference.open(plain, schema, clients);
  const sessions = new Sessions(tested);
  try {
    await inSession(tested.uri(1), (session) => session.rows(creationOf(schema)));
    await Promise.all(clients.map((client) => sessions.open(client)));
    const difference = await new Run(reference, sessions, pace).take(withCommits(schedule));
    if (difference !== undefined) return difference;
    const contents = await Promise.all(
      tested.servers.map((uri) => inSession(uri, (one) => one.rows(contentsOf(schema)))),
    );
    return compareNodes(contents) ?? (await compareContents(reference, sessions.calls(), contents[0]));
  } finally {
    await Promise.all([reference.close(), sessions.close()]);
  }
}

function withCommits(schedule: Schedule): Schedule {
  const ended = clientsOf(statementsOf(schedule).filter(({ key }) => key === undefined));
  const open = clientsOf(schedule).filter((client) => client.isBlock && !ended.includes(client));
  return [...schedule, ...open.map((client) => ({ client, request: { query: 'COMMIT' } }))];
}

async function compareContents(
  reference: Reference,
  calls: readonly Call[],
  got: readonly string[],
): Promise<Difference | undefined> {
  let wanted: string[] = [];
  for await (const state of explanations(reference, calls)) {
    wanted = await reference.contents(state);
    if (same(wanted, got)) return undefined;
  }
  return { kind: 'contents', lines: [`one server: ${only(wanted, got)}`, `cluster: ${only(got, wanted)}`] };
}

/** Takes each step only when the target has finished every statement that one server would have finished. */
class Run {
  readonly #reference: Reference;
  readonly #sessions: Sessions;
  readonly #pace: Pace;
  /** The statements that were still waiting after the previous step. */
  #waiting: readonly Statement[] = [];

  constructor(reference: Reference, sessions: Sessions, pace: Pace) {
    this.#reference = reference;
    this.#sessions = sessions;
    this.#pace = pace;
  }

  async take(schedule: Schedule): Promise<Difference | undefined> {
    const steps = [...schedule];
    const isReady = (step: Step): boolean =>
      step === 'pause' || !this.#waiting.some(({ client }) => client === step.client);
    while (steps.length > 0) {
      const at = steps.findIndex(isReady);
      if (at < 0) throw new Error('the schedule deadlocks on one server');
      const [step] = steps.splice(at, 1);
      if (step === 'pause') await this.#sessions.hold(this.#pace.pause);
      else this.#sessions.send(step);
      const difference = await this.#settle();
      if (difference !== undefined) return difference;
    }
    return undefined;
  }

  /** Waits until one server could have given the answers so far, with all unanswered statements waiting for locks. */
  async #settle(): Promise<Difference | undefined> {
    let overdue: readonly Statement[] = [];
    // Only the time spent waiting for the target counts, so that a slow reference server cannot cause a hang.
    for (let waited = 0; waited < this.#pace.hang; waited += this.#pace.step) {
      await this.#sessions.hold(this.#pace.step);
      const calls = this.#sessions.calls();
      const pending = calls.filter(isPending).map(({ statement }) => statement);
      overdue = pending;
      for await (const state of explanations(this.#reference, calls)) {
        overdue = await this.#mustFinish(state, pending);
        if (overdue.length > 0) continue;
        this.#waiting = pending;
        return undefined;
      }
      const difference = (await wrongAnswer(this.#reference, calls)) ?? (await this.#sessions.needlessWait());
      if (difference !== undefined) return difference;
    }
    return { kind: 'endless wait', lines: [...overdue.map(describeStep), 'one server: finishes', 'cluster: waits'] };
  }

  async #mustFinish(state: State, pending: readonly Statement[]): Promise<Statement[]> {
    const blocked: Statement[] = [];
    for (const statement of pending)
      if ((await this.#reference.attempt(state, statement)).outcome === 'waits') blocked.push(statement);
    // PostgreSQL queues the waiters of a row. A waiter can stay behind another although the new holder would admit it.
    const isQueued = (one: Statement): boolean =>
      this.#waiting.includes(one) && blocked.some(({ key }) => key === one.key);
    return pending.filter((one) => !blocked.includes(one) && !isQueued(one));
  }
}
