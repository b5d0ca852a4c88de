import { readBoolean } from '../../sql/transactions.ts';
import type { Queries } from './server-rules.ts';

const NAME = 'default_transaction_read_only';

/**
 * The connection's own value is the server's, unless ALTER ROLE or ALTER DATABASE overrides it for the proxy. The value
 * then comes from the server's command line, which postmaster.opts records, or else from its files.
 */
const SERVER_VALUE = `
  SELECT CASE WHEN s.source IN ('default', 'environment variable', 'configuration file', 'command line') THEN s.setting
    ELSE coalesce(
      pg_catalog.substring(pg_catalog.lower(pg_catalog.pg_read_file('postmaster.opts')),
        '.*"(?:-c|--)?${NAME.replaceAll('_', '[-_]')}=([^"]*)"'),
      (SELECT f.setting FROM pg_catalog.pg_file_settings f WHERE pg_catalog.lower(f.name) = s.name AND f.error IS NULL
        ORDER BY f.seqno DESC LIMIT 1)) END
  FROM pg_catalog.pg_settings s WHERE s.name = '${NAME}'`;

/**
 * Reads default_transaction_read_only as the server's configuration has it. A session's own backend cannot tell,
 * because the proxy overrides the setting there. `connection` must not set it.
 */
export async function readReadOnlyDefault(connection: Queries): Promise<boolean> {
  const [[value]] = await connection.query(SERVER_VALUE);
  return readBoolean(value ?? '') ?? false;
}
