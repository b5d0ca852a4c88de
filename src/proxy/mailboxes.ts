import type { ControlClient } from '../postgres/control-client.ts';
import type { Mailbox } from '../ports/schema.ts';

/** Hands out the files by which procedures that commit hear from their sessions (catalog/sql/transactions/gate.sql). */
export class Mailboxes {
  readonly #connect: (database: string) => Promise<ControlClient>;
  /** Numbers are used again, so that the files stay few. */
  readonly #taken = new Set<number>();

  constructor(connect: (database: string) => Promise<ControlClient>) {
    this.#connect = connect;
  }

  /** Each has a connection of its own: the node's commits wait for what is posted, so that must wait for nothing. */
  open(database: string): Mailbox {
    let number = 0;
    while (this.#taken.has(number)) number++;
    this.#taken.add(number);
    let client: ControlClient | undefined;
    let posted: Promise<unknown> = Promise.resolve();
    const post = async (values: unknown[]): Promise<void> => {
      client ??= await this.#connect(database);
      await client.ask({ name: 'post', text: 'SELECT multimaster.post($1, $2, $3)', values });
    };
    const disconnect = async (): Promise<void> => {
      const ending = client?.end();
      client = undefined;
      await ending;
    };
    return {
      number,
      post: (token, statement) => {
        const values = [number, token, Buffer.from(statement)];
        // Administrators end idle connections: the error of a second attempt counts.
        return (posted = post(values).catch(() => disconnect().then(() => post(values))));
      },
      close: () => void posted.then(disconnect, disconnect).then(() => this.#taken.delete(number)),
    };
  }
}
