import { namedDatabases } from '../../config/databases.ts';
import type { Config } from '../../config/schema.ts';
import { connectToCheck } from '../check/client.ts';
import { findNotifying } from '../check/notify.ts';
import { findUnlogged } from '../check/unlogged.ts';
import type { Print } from '../progress.ts';

/**
 * Makes unlogged tables logged, and replaces NOTIFY with pg_notify() in functions and rules, as a proxy does for new
 * objects. These changes bypass the proxy, so this may run only before the first start of a cluster.
 */
export async function convertObjects(config: Config, print: Print): Promise<void> {
  for (const database of namedDatabases(config)) {
    const client = await connectToCheck(config, database);
    try {
      for (const table of await findUnlogged(client)) {
        print(`database ${database}: making table ${table} logged, so that it is replicated`);
        await client.query(`ALTER TABLE ${table} SET LOGGED`);
      }
      // Function bodies may use unqualified names, which this connection's search_path would not resolve.
      await client.query('SET check_function_bodies = off');
      for (const { name, instead } of await findNotifying(client)) {
        print(`database ${database}: replacing NOTIFY by pg_notify() in ${name}`);
        await client.query(instead.replace(/^CREATE RULE/, 'CREATE OR REPLACE RULE'));
      }
    } finally {
      await client.end();
    }
  }
}
