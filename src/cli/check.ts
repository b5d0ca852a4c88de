import { Command } from 'commander';
import type pg from 'pg';
import { namedDatabases } from '../config/databases.ts';
import { ConfigError, loadConfig } from '../config/load.ts';
import { isWitness, type Config } from '../config/schema.ts';
import { findDatabases, pickDatabases } from '../replication/databases/known-databases.ts';
import { connectToCheck } from './check/client.ts';
import { checkDatabase } from './check/database.ts';
import { checkDiagnosis } from './check/diagnosis.ts';
import { checkWorkers } from './check/extensions.ts';
import { checkPassword, connectionFix } from './check/connection.ts';
import { checkMachine, checkPorts } from './check/machine.ts';
import { checkPeerTls } from './check/peer-tls.ts';
import { checkProxyProtocol } from './check/proxy-protocol.ts';
import { checkReferee } from './check/referee.ts';
import { failed, ok, warning } from './check/result.ts';
import type { CheckResult } from './check/result.ts';
import { checkServer } from './check/server.ts';
import { checkDatabaseCount } from './check/sizes.ts';
import { checkTypeOids } from './check/type-oids.ts';
import { adviseOnAccess } from '../proxy/access-check.ts';
import { PgError } from '../runtime/errors.ts';
import { configOption } from './config-option.ts';

export type { CheckResult } from './check/result.ts';
import { checkStrictSequences } from './check/strict-sequences.ts';

/** `pgmm check` tests whether this machine and its PostgreSQL server can be a node, and prints fixes. */
export function checkCommand(print: (line: string) => void = console.log): Command {
  return new Command('check')
    .description('check the configuration and the PostgreSQL server, and print a fix for each problem')
    .addOption(configOption())
    .option('--offline', 'check only the configuration and the files that it names, without any connection')
    .option('--json', 'print JSON')
    .action(async (options: { config: string; json?: true; offline?: true }) => {
      let results: CheckResult[];
      try {
        const config = loadConfig(options.config);
        results = [
          ok('configuration', options.config),
          ...(options.offline ? [] : await checkNode(config, options.config)),
        ];
      } catch (error) {
        if (!(error instanceof ConfigError)) throw error;
        results = [failed('configuration', error.message, 'Correct the settings named above.')];
      }
      if (options.json) print(JSON.stringify(results, null, 2));
      else for (const line of formatResults(results)) print(line);
      if (results.some(({ status }) => status === 'failed')) process.exitCode = 1;
    });
}

async function checkNode(config: Config, file: string): Promise<CheckResult[]> {
  const results = [
    ...(await checkDiagnosis(config, file)),
    ...(await checkMachine(config)),
    ...(await checkPorts(config)),
    ...checkProxyProtocol(config),
    ...(await checkPeerTls(config)),
    ...(await checkReferee(config)),
    ...(isWitness(config) ? [ok('PostgreSQL', 'none: a witness needs no server')] : await checkPostgres(config)),
  ];
  const isConnected = results.some(({ name, status }) => name === 'connection' && status === 'ok');
  if (isConnected) results.push(...(await checkTypeOids(config, file)));
  return results;
}

/** Checks the PostgreSQL server: its settings, the proxy's privileges, and the replicated databases. */
export async function checkPostgres(config: Config, spareDatabases = 0): Promise<CheckResult[]> {
  const { host, port, user, database } = config.postgres;
  let client: pg.Client;
  try {
    client = await connectToCheck(config);
  } catch (error) {
    return [failed('connection', message(error), connectionFix(error, config.postgres, database))];
  }
  try {
    const found = await findDatabases({ ask: (query, values) => client.query(query, values) });
    const named = namedDatabases(config).filter((name) => !found.former.has(name));
    const others = pickDatabases(found, config.databases).filter(({ key }) => !named.includes(key));
    const results = [ok('connection', `${user} at ${host}, port ${port}`), ...checkPassword(client, config.postgres)];
    results.push(
      ...(await checkServer(client, config, others.length + spareDatabases)),
      ...(await checkAccess(config)),
    );
    results.push(...(await checkWorkers(client, config)), ...(await checkClientTls(client, config)));
    results.push(...checkDatabaseCount(named.length + others.length));
    const usable: string[] = [];
    for (const name of [...named, ...others.map((one) => one.name)]) {
      const checked = await checkDatabase(client, config, name);
      if (checked[0].status !== 'failed') usable.push(name);
      results.push(...checked);
    }
    return [...results, ...(await checkStrictSequences(config, usable))];
  } finally {
    await client.end();
  }
}

/**
 * Warns if PostgreSQL offers TLS but the proxy does not. With libpq's default sslmode, clients would silently fall back
 * to unencrypted connections.
 */
async function checkClientTls(client: pg.Client, { listen }: Config): Promise<CheckResult[]> {
  if (listen.tls !== undefined || (await client.query<{ ssl: string }>('SHOW ssl')).rows[0].ssl !== 'on') return [];
  const fix = 'Set listen.tls.cert_file and listen.tls.key_file; those of PostgreSQL will do.';
  return [warning('listen.tls', 'PostgreSQL offers TLS, but clients of the proxy are unencrypted', fix)];
}

/** Checks that pg_hba.conf treats clients of the proxy as it treats clients that connect directly. */
async function checkAccess(config: Config): Promise<CheckResult[]> {
  const name = 'pg_hba.conf';
  try {
    const advice = await adviseOnAccess(config);
    if (advice.length === 0) return [ok(name, 'clients are authenticated as by PostgreSQL itself')];
    return advice.map((one) => ({ name, ...one }));
  } catch (error) {
    // Ignore insufficient_privilege, because `checkRole` already reports that the proxy's role is not a superuser.
    if (error instanceof PgError && error.sqlstate === '42501') return [];
    throw error;
  }
}

/** Formats the results as one line per check, followed by the fix if there is one. */
function formatResults(results: readonly CheckResult[]): string[] {
  const width = Math.max(...results.map(({ name }) => name.length));
  const marks = { ok: 'ok     ', warning: 'WARNING', failed: 'FAILED ' };
  const lines = results.flatMap(({ name, status, found, cure }) => [
    `${marks[status]}  ${name.padEnd(width)}  ${found}`,
    ...(cure === undefined ? [] : cure.split('\n').map((line) => `${' '.repeat(9)}${line}`)),
  ]);
  const count = (wanted: CheckResult['status']): number => results.filter(({ status }) => status === wanted).length;
  return [...lines, '', `${count('ok')} ok, ${count('warning')} warnings, ${count('failed')} failed`];
}

const message = (error: unknown): string => (error instanceof Error ? error.message || error.name : String(error));
