import type { Difference } from '../compare.ts';
import { Session, type Answer } from '../session.ts';
import type { Target } from '../target.ts';
import { isPending, type Call } from './history.ts';
import { connect, describeStep, type Client, type Statement } from './schedule.ts';

interface Connection {
  readonly session: Session;
  readonly pid: string;
  /** Resolves when the last request has been answered or has failed. */
  idle: Promise<void>;
}

/** The sessions of a schedule on the tested target, and the record of their requests and answers. */
export class Sessions {
  readonly #target: Target;
  readonly #connections = new Map<Client, Connection>();
  /** The sessions that read multimaster.table_waits, by node. */
  readonly #observers = new Map<number, Session>();
  readonly #sent: Omit<Call, 'answer'>[] = [];
  readonly #answers = new Map<Statement, Answer>();
  #failure: Error | undefined;

  constructor(target: Target) {
    this.#target = target;
  }

  async open(client: Client): Promise<void> {
    const session = await connect(this.#target, client);
    const [pid] = await session.rows('SELECT pg_backend_pid()');
    this.#connections.set(client, { session, pid, idle: Promise.resolve() });
    if (client.isBlock) await session.rows('BEGIN');
  }

  /** Returns a snapshot of the history, which later answers do not change. */
  calls(): Call[] {
    if (this.#failure !== undefined) throw this.#failure;
    return this.#sent.map((call) => ({ ...call, answer: this.#answers.get(call.statement) }));
  }

  send(statement: Statement): void {
    const connection = this.#connections.get(statement.client)!;
    this.#sent.push({ statement, after: [...this.#answers.keys()] });
    connection.idle = connection.session.send(statement.request).then(
      (answer) => {
        this.#answers.set(statement, answer);
      },
      (cause: unknown) => {
        this.#failure ??= new Error(`got no answer to ${describeStep(statement)}`, { cause });
      },
    );
  }

  /** Sends nothing for `milliseconds`, or until every request is answered. */
  async hold(milliseconds: number): Promise<void> {
    let timer: NodeJS.Timeout | undefined;
    await Promise.race([
      Promise.all([...this.#connections.values()].map(({ idle }) => idle)),
      new Promise((resolve) => (timer = setTimeout(resolve, milliseconds))),
    ]);
    clearTimeout(timer);
  }

  /**
   * Reports a statement that, according to its proxy, waits for a session that has only named other keys. A timeout of
   * the lease ends such a wait while the holder is still open, so the order of the answers does not show it.
   */
  async needlessWait(): Promise<Difference | undefined> {
    if (this.#target.servers.length === 1) return undefined;
    for (const { statement } of this.calls().filter(isPending)) {
      if (statement.key === undefined) continue;
      // The view can lag behind, and still show the blocker of the session's previous statement.
      const own = this.#lockingStatements(statement.client);
      if (own.some(({ isOpaque }) => isOpaque === true)) continue;
      const mayConflict = ({ key, isOpaque }: Statement): boolean =>
        isOpaque === true || own.some((one) => one.key === key);
      const blockers = await this.#blockersOf(statement.client);
      const blocker = blockers.find((client) => !this.#lockingStatements(client).some(mayConflict));
      if (blocker !== undefined)
        return {
          kind: 'needless wait',
          lines: [describeStep(statement), `waits for ${blocker.name}, which uses other keys`],
        };
    }
    return undefined;
  }

  async close(): Promise<void> {
    const closing = [...this.#connections.values()].map(async ({ session, idle }) => {
      await idle;
      // The next schedule must not meet the locks of a session that is still ending.
      if (session.status !== 'I') await session.send({ query: 'ROLLBACK' });
      await session.close();
    });
    await Promise.all([...closing, ...[...this.#observers.values()].map((session) => session.close())]);
  }

  #lockingStatements(client: Client): Statement[] {
    return this.#sent.map(({ statement }) => statement).filter((one) => one.client === client && one.key !== undefined);
  }

  async #blockersOf(waiter: Client): Promise<Client[]> {
    const observer = this.#observers.get(waiter.node) ?? (await Session.open(this.#target.uri(waiter.node)));
    this.#observers.set(waiter.node, observer);
    const rows = await observer.rows(
      `SELECT blocking_node, blocking_pid FROM multimaster.table_waits
       WHERE pid = ${this.#connections.get(waiter)!.pid}`,
    );
    return [...this.#connections]
      .filter(([{ node }, { pid }]) => rows.includes(`${node}|${pid}`))
      .map(([client]) => client);
  }
}
