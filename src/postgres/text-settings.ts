import { ServerConnection, type ConnectionOptions } from './connection.ts';

/**
 * Connects for the exchange of values as text, whose format own-session.ts pins. Text travels as UTF-8, which every
 * server converts to and from; one that doesn't know what its text is (SQL_ASCII) has to take and give the bytes as
 * they are.
 */
export async function connectForText(options: ConnectionOptions): Promise<ServerConnection> {
  const connection = await ServerConnection.connect(options);
  try {
    await connection.query(
      `SELECT pg_catalog.set_config('client_encoding', 'SQL_ASCII', false) WHERE pg_catalog.getdatabaseencoding() = 'SQL_ASCII'`,
    );
  } catch (error) {
    connection.destroy();
    throw error;
  }
  return connection;
}
