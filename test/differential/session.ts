import { once } from 'node:events';
import pg from 'pg';
import type { Request } from './program.ts';

/** Milliseconds after which a request counts as hung. */
const PATIENCE = 60_000;

/** The parts of a reply that a client could act on: rows, command tags, SQLSTATEs and the transaction status. */
export interface Answer {
  readonly lines: readonly string[];
  /** The texts of errors, which are not compared. */
  readonly errors: readonly string[];
}

interface Message {
  readonly name: string;
  readonly fields: readonly (string | null)[];
  readonly chunk: Buffer;
  readonly text: string;
  readonly code: string;
  readonly message: string;
  readonly status: string;
  readonly payload: string;
}

/** The part of node-postgres's connection that its type declarations leave out. */
type Connection = pg.Connection & {
  connect(port: number, host: string): void;
  startup(parameters: Record<string, string>): void;
};

/** A client that sends exactly the messages of a request. */
export class Session {
  status = 'I';
  readonly notifications: string[] = [];
  readonly #connection = new pg.Connection() as Connection;
  #lines: string[] = [];
  #errors: string[] = [];
  #isClosed = false;

  static async open(uri: string): Promise<Session> {
    const session = new Session();
    const { hostname, port, username, pathname } = new URL(uri);
    const connection = session.#connection;
    connection.on('message', (message: Message) => session.#receive(message));
    connection.on('error', (error: Error) => session.#errors.push(error.message));
    connection.once('end', () => (session.#isClosed = true));
    connection.connect(Number(port), hostname);
    await once(connection, 'connect');
    connection.startup({ user: username, database: pathname.slice(1) });
    const { errors } = await session.#answer();
    if (session.#isClosed) throw new Error(`could not connect to ${uri}: ${errors.join()}`);
    return session;
  }

  send(request: Request): Promise<Answer> {
    const connection = this.#connection;
    const execute = (statement: string, values: readonly string[] = []): void => {
      connection.bind({ statement, values: [...values] }, true);
      connection.execute({}, true);
    };
    if (this.#isClosed) return this.#answer();
    if ('query' in request) connection.query(request.query);
    else if ('stepwise' in request) this.#sendStepwise(request.stepwise);
    else {
      if ('parse' in request) connection.parse({ name: request.name, text: request.parse, types: [] }, true);
      else if ('execute' in request) execute(request.execute);
      else {
        for (const text of request.pipeline) {
          connection.parse({ name: '', text, types: [] }, true);
          execute('', request.values);
        }
      }
      connection.sync();
    }
    return this.#answer();
  }

  /** Runs one of the tester's own statements, which must succeed, and returns the rows. */
  async rows(query: string): Promise<string[]> {
    const { lines, errors } = await this.send({ query });
    if (errors.length > 0) throw new Error(`${query}: ${errors.join()}`);
    return lines.filter((line) => line.startsWith('row ')).map((line) => line.slice(4));
  }

  async close(): Promise<void> {
    if (this.#isClosed) return;
    const ended = new Promise((resolve) => this.#connection.once('end', resolve));
    this.#connection.end();
    await ended;
  }

  /** Closes the socket, even if a request is unanswered. */
  destroy(): void {
    this.#connection.stream.destroy();
  }

  #sendStepwise(text: string): void {
    const connection = this.#connection;
    const execute = (): void => {
      connection.off('bindComplete', execute).off('errorMessage', execute);
      connection.execute({}, true);
      connection.sync();
    };
    connection.on('bindComplete', execute).on('errorMessage', execute);
    connection.parse({ name: '', text, types: [] }, true);
    connection.bind({}, true);
    connection.flush();
  }

  /** After the connection has closed, each answer repeats its last errors. */
  async #answer(): Promise<Answer> {
    if (!this.#isClosed) await this.#readyOrClosed();
    if (this.#isClosed) return { lines: [...this.#lines, 'closed'], errors: this.#errors };
    const answer = { lines: this.#lines, errors: this.#errors };
    [this.#lines, this.#errors] = [[], []];
    return answer;
  }

  #readyOrClosed(): Promise<void> {
    return new Promise((resolve, reject) => {
      const timer = setTimeout(() => reject(new Error(`no answer within ${PATIENCE} ms`)), PATIENCE).unref();
      const done = (): void => {
        clearTimeout(timer);
        this.#connection.off('readyForQuery', done).off('end', done);
        resolve();
      };
      this.#connection.on('readyForQuery', done).on('end', done);
    });
  }

  #receive({ name, fields, chunk, text, code, message, status, payload }: Message): void {
    if (name === 'notification') this.notifications.push(payload);
    else if (name === 'dataRow') this.#lines.push(`row ${fields.map(String).join('|')}`);
    else if (name === 'copyData') this.#lines.push(`copy ${chunk.toString().trim()}`);
    else if (name === 'commandComplete') this.#lines.push(text);
    else if (name === 'readyForQuery') this.#lines.push(`status ${(this.status = status)}`);
    else if (name === 'error') {
      this.#lines.push(`error ${code}`);
      this.#errors.push(`${code} ${message}`);
    }
  }
}
