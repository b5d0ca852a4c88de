import pg from 'pg';
import { cleanUpLater } from './cleanup.ts';

/** Matches the errors of a query whose connection has ended without a message from the server. */
export const CONNECTION_LOST = /Connection terminated unexpectedly|ECONNRESET|EPIPE|is not queryable/;

export interface ClientOptions {
  /** The test may end this connection, which then fails only its queries. By default, that fails the file. */
  readonly mayBeLost?: boolean;
}

/** Returns a connected client. It is closed after the current test or, if no test is running, after the file. */
export async function openClient(to: string | pg.ClientConfig, { mayBeLost }: ClientOptions = {}): Promise<pg.Client> {
  const client = new pg.Client(to);
  if (mayBeLost === true) client.on('error', () => undefined);
  await client.connect();
  const cancel = cleanUpLater(async () => {
    const ended = client.end();
    // A server that the test has left paused would never close its side.
    client.connection.stream.destroy();
    await ended;
  });
  return client.once('end', cancel);
}
