import pg from 'pg';

/** Runs a query on a connection of its own. */
export async function queryOnce<Row extends pg.QueryResultRow>(
  connection: string | pg.ClientConfig,
  sql: string,
): Promise<Row[]> {
  const client = new pg.Client(connection);
  const disconnected = new Promise<never>((_, reject) => client.on('error', reject));
  try {
    return (await Promise.race([client.connect().then(() => client.query<Row>(sql)), disconnected])).rows;
  } finally {
    await client.end();
  }
}

export const inDatabase = (uri: string, database: string): string => new URL(`/${database}`, uri).href;
