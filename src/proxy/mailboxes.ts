import type { ControlClient } from '../postgres/control-client.ts';
import type { Mailbox } from '../ports/schema.ts';

/**
 * Allocates mailboxes. A mailbox is a file on the server through which the proxy sends statements to a backend that is
 * inside a procedure's COMMIT, and so does not read its connection (catalog/sql/transactions/gate.sql).
 */
export class Mailboxes {
  readonly #connect: (database: string) => Promise<ControlClient>;
  /** The numbers of the open mailboxes. Free numbers are reused, to keep the number of files small. */
  readonly #taken = new Set<number>();

  constructor(connect: (database: string) => Promise<ControlClient>) {
    this.#connect = connect;
  }

  /**
   * Opens a mailbox, with a dedicated connection for writing statements to its file. This node's commits wait for those
   * statements, so a write must never queue behind another query.
   */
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
        // Retry once on a new connection, because an administrator may have terminated the idle connection.
        return (posted = post(values).catch(() => disconnect().then(() => post(values))));
      },
      close: () => void posted.then(disconnect, disconnect).then(() => this.#taken.delete(number)),
    };
  }
}
