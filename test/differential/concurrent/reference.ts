import { Session, type Answer } from '../session.ts';
import type { Target } from '../target.ts';
import { connect, type Client, type Statement } from './schedule.ts';
import { contentsOf, creationOf, type Schema } from './schemas.ts';

export type Outcome = Answer | 'waits';

/** The state of one server after some statements have finished in a certain order. */
export class State {
  readonly order: readonly Statement[];
  /** The statements that were already tried in this state. */
  readonly tried = new Map<Statement, Attempt>();

  constructor(order: readonly Statement[]) {
    this.order = order;
  }
}

interface Attempt {
  readonly outcome: Outcome;
  readonly next: State;
}

/**
 * A plain server that shows what a statement does in a given state. Only one statement runs at a time, so a lock wait
 * could never end, and any lock_timeout detects it regardless of the machine's speed.
 */
export class Reference {
  readonly initial = new State([]);
  readonly #schema: Schema;
  readonly #owner: Session;
  readonly #sessions = new Map<Client, Session>();
  #current: State | undefined;

  private constructor(schema: Schema, owner: Session) {
    this.#schema = schema;
    this.#owner = owner;
  }

  static async open(plain: Target, schema: Schema, clients: readonly Client[]): Promise<Reference> {
    const reference = new Reference(schema, await Session.open(plain.uri(1)));
    // A lock of autovacuum would look like a wait for another session.
    const noVacuum = schema.tables.map((name) => `ALTER TABLE ${name} SET (autovacuum_enabled = off)`);
    await reference.#owner.rows([creationOf(schema), ...noVacuum].join(';'));
    for (const client of clients) {
      const session = await connect(plain, client);
      await session.rows('SET lock_timeout = 1');
      reference.#sessions.set(client, session);
    }
    return reference;
  }

  async attempt(state: State, statement: Statement): Promise<Attempt> {
    const known = state.tried.get(statement);
    if (known !== undefined) return known;
    await this.#restore(state);
    const outcome = await this.#run(statement);
    const next = outcome === 'waits' ? state : new State([...state.order, statement]);
    this.#current = next;
    state.tried.set(statement, { outcome, next });
    return { outcome, next };
  }

  async contents(state: State): Promise<string[]> {
    await this.#restore(state);
    return await this.#owner.rows(contentsOf(this.#schema));
  }

  async close(): Promise<void> {
    await Promise.all([this.#owner, ...this.#sessions.values()].map((session) => session.close()));
  }

  async #restore(state: State): Promise<void> {
    if (state === this.#current) return;
    for (const [{ isBlock }, session] of this.#sessions)
      if (isBlock) await session.rows(session.status === 'I' ? 'BEGIN' : 'ROLLBACK; BEGIN');
    const { tables, rows } = this.#schema;
    await this.#owner.rows([...tables.map((name) => `DELETE FROM ${name}`), rows].join(';'));
    for (const { client, request } of state.order) await this.#sessions.get(client)!.send(request);
    this.#current = state;
  }

  async #run({ client, request }: Statement): Promise<Outcome> {
    const session = this.#sessions.get(client)!;
    const isInBlock = session.status === 'T';
    if (isInBlock) await session.rows('SAVEPOINT attempt');
    const answer = await session.send(request);
    if (answer.lines.includes('error 55P03')) {
      if (isInBlock) await session.rows('ROLLBACK TO attempt');
      return 'waits';
    }
    // Without the savepoint, the error would have released all locks of the block.
    if (isInBlock && session.status === 'E') await session.send({ query: 'ROLLBACK; BEGIN; SELECT 1 / 0' });
    return answer;
  }
}
