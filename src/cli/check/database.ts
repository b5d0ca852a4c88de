import type pg from 'pg';
import { findFiringOnReplay, findLoginTriggers } from '../../catalog/firing.ts';
import type { Config } from '../../config/schema.ts';
import { connectToCheck } from './client.ts';
import { connectionFix, hbaLine, quoteIdentifier } from './connection.ts';
import { checkExtensions } from './extensions.ts';
import { checkKeys } from './keys.ts';
import { checkNotify } from './notify.ts';
import { failed, ok, warning } from './result.ts';
import type { CheckResult } from './result.ts';
import { checkSize } from './sizes.ts';
import { checkUnlogged } from './unlogged.ts';
import { commandText, shellWord } from '../../runtime/command-text.ts';
import { checkStoredXids } from './stored-xids.ts';

/** Checks that a replicated database exists, accepts connections, and can be used for logical replication. */
export async function checkDatabase(client: pg.Client, config: Config, name: string): Promise<CheckResult[]> {
  const title = `database ${name}`;
  const { rows } = await client.query<{ encoding: string; allowed: boolean; template: boolean }>(
    `SELECT pg_catalog.pg_encoding_to_char(encoding) AS encoding, datallowconn AS allowed, datistemplate AS template
     FROM pg_catalog.pg_database WHERE datname = $1`,
    [name],
  );
  if (rows.length === 0) {
    const fix = config.nodes.every(({ id }) => id === config.node)
      ? `CREATE DATABASE ${quoteIdentifier(name)};`
      : `If the cluster has it, run "${commandText('reclone')}". Otherwise remove it from "databases", and run ` +
        `"${commandText(`import ${shellWord(name)}`)}" on the node that has it, or CREATE DATABASE through a proxy.`;
    return [failed(title, 'does not exist', fix)];
  }
  const [{ encoding, allowed }] = rows;
  if (!allowed) {
    return [failed(title, 'accepts no connections', `ALTER DATABASE ${quoteIdentifier(name)} ALLOW_CONNECTIONS true;`)];
  }
  const results: CheckResult[] = [];
  if (encoding === 'UTF8') results.push(ok(title, 'UTF8'));
  else {
    const fix =
      'Make sure that it has the same encoding on every node; better, dump it and restore it into a UTF8 database.';
    results.push(warning(title, `is encoded in ${encoding}`, fix));
  }
  results.push(await checkReplication(config, name), ...(await checkObjects(config, name)));
  return results;
}

/**
 * Checks the triggers, NOTIFY statements, extensions, unlogged tables, key ranges and size of a database. Returns no
 * results if the connection fails, because `checkReplication` reports that.
 */
async function checkObjects(config: Config, name: string): Promise<CheckResult[]> {
  const title = `triggers of ${name}`;
  let client: pg.Client;
  try {
    client = await connectToCheck(config, name);
  } catch {
    return [];
  }
  try {
    const login = (await findLoginTriggers(client)).at(0);
    if (login !== undefined)
      return [failed(title, login.why, `In ${name}, directly on the server of every node:\n${login.cure}`)];
    const firing = await findFiringOnReplay(client);
    const others = [...(await checkNotify(client, name)), ...(await checkExtensions(client, name))];
    others.push(...(await checkUnlogged(client, name)), ...(await checkKeys(client, name)));
    others.push(...(await checkStoredXids(client, name)), ...(await checkSize(client, name)));
    if (firing.length === 0) return [ok(title, 'none fires on replay'), ...others];
    const found =
      `${firing.map(({ what }) => what).join(', ')}: these also fire on replay, so their effects would be ` +
      'repeated on every node';
    return [
      failed(
        title,
        found,
        `In ${name}, directly on the server of every node:\n${firing.map(({ cure }) => cure).join('\n')}`,
      ),
    ];
  } finally {
    await client.end();
  }
}

/**
 * Tries a logical replication connection. Each database needs its own test, because pg_hba.conf matches such a
 * connection by its database name.
 */
async function checkReplication(config: Config, name: string): Promise<CheckResult> {
  const title = `replication from ${name}`;
  let client: pg.Client | undefined;
  try {
    client = await connectToCheck(config, name, true);
    await client.query('IDENTIFY_SYSTEM');
    return ok(title, 'possible');
  } catch (error) {
    const { code, message } = error as { code?: string; message: string };
    const { user } = config.postgres;
    // 42501 means that the role lacks the privilege, and 28000 that pg_hba.conf rejects the connection.
    const fix =
      code === '42501'
        ? `ALTER ROLE ${quoteIdentifier(user)} REPLICATION;`
        : code === '28000'
          ? `Add to pg_hba.conf, then SELECT pg_reload_conf();\n  ${hbaLine(config.postgres, name)}`
          : code === '53300'
            ? 'Raise max_wal_senders, then restart PostgreSQL.'
            : connectionFix(error, config.postgres, name);
    return failed(title, message, fix);
  } finally {
    await client?.end().catch(() => undefined);
  }
}
