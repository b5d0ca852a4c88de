import type pg from 'pg';
import { parseGid } from '../../commit/gid.ts';
import { requiredResources, requiredSettings, type RequiredResources } from '../../config/required-resources.ts';
import type { Config } from '../../config/schema.ts';
import { isInUse } from '../../replication/commit/commit-origins.ts';
import { matchesOwnWalsenders, NAME_STANDBYS, waitsForItself } from '../../replication/slots/standby-names.ts';
import { quoteIdentifier } from './connection.ts';
import { checkDumpTools } from './dump-tools.ts';
import { checkOutputPlugins } from './output-plugins.ts';
import { failed, ok, warning } from './result.ts';
import type { CheckResult } from './result.ts';
import { checkSlotRetention } from './slot-retention.ts';
import { isUntested, OLDEST_MAJOR, UNTESTED_RISKS, USE_TESTED_MAJOR } from '../../runtime/postgres-versions.ts';
import { isUntouched } from '../../replication/postgres-identity.ts';

const RESTART = 'then restart PostgreSQL.';
const RELOAD = 'SELECT pg_reload_conf();';
/**
 * The clock skew above which the check warns. Skew is never a failure: clocks determine which transaction wins a
 * conflict, and that affects fairness but not correctness.
 */
const CLOCK_TOLERANCE_MS = 1000;

type Settings = ReadonlyMap<string, string>;

/**
 * Runs the server-wide checks. `created` is the number of replicated databases that the configuration does not name.
 */
export async function checkServer(client: pg.Client, config: Config, created: number): Promise<CheckResult[]> {
  const settings = await readSettings(client);
  const version = Number(settings.get('server_version_num'));
  const results = [
    await checkVersion(client, config, settings.get('server_version') ?? ''),
    ...checkLimits(settings, config, version, created, await countOtherOrigins(client, config)),
    ...checkModes(settings),
    ...checkOutputPlugins(settings),
    ...checkSlotRetention(Number(settings.get('max_slot_wal_keep_size')), config),
  ];
  results.push(await checkRole(client, config), await checkRecovery(client), await checkClock(client));
  results.push(...(await checkPrepared(client, config)), ...(await checkDumpTools(client, config)));
  return [...results, ...(await checkPhysicalSlots(client))];
}

async function checkVersion(client: pg.Client, { postgres }: Config, version: string): Promise<CheckResult> {
  if (Number.parseInt(version, 10) < OLDEST_MAJOR)
    return failed('version', version, `PostgreSQL ${OLDEST_MAJOR} or newer is needed: use pg_upgrade.`);
  if (!isUntested(version)) return ok('version', version);
  const [found, fix] = [`${version} is not tested`, `${UNTESTED_RISKS} ${USE_TESTED_MAJOR}`];
  const isNew = await isUntouched({ ask: (query, values) => client.query(query, values) });
  return isNew && postgres.allowUntestedVersion !== true
    ? failed('version', found, `${fix}\nFor an experiment, set postgres.allow_untested_version.`)
    : warning('version', found, fix);
}

/** Warns of the slots that former standbys may have left behind. */
async function checkPhysicalSlots(client: pg.Client): Promise<CheckResult[]> {
  const { rows } = await client.query<{ name: string }>(
    `SELECT slot_name AS name FROM pg_catalog.pg_replication_slots
     WHERE slot_type = 'physical' AND NOT active AND restart_lsn IS NOT NULL ORDER BY 1`,
  );
  return rows.map(({ name }) => {
    const fix = `If its standby will not return: SELECT pg_drop_replication_slot('${name}');`;
    return warning(`slot ${name}`, 'retains WAL, but no standby uses it', fix);
  });
}

async function readSettings(client: pg.Client): Promise<Settings> {
  const { rows } = await client.query<{ name: string; setting: string }>(
    'SELECT name, setting FROM pg_catalog.pg_settings',
  );
  return new Map(rows.map(({ name, setting }) => [name, setting]));
}

/**
 * Counts the replication origins that the proxy will not use, but that take up part of the server's limit. They belong
 * to subscriptions, or were left by an earlier configuration.
 */
async function countOtherOrigins(client: pg.Client, { commit }: Config): Promise<number> {
  const { rows: may } = await client.query<{ read: boolean }>(
    `SELECT pg_catalog.current_setting('is_superuser') = 'on' AS read`,
  );
  // Only a superuser can read the view below. If the role is not a superuser, `checkRole` reports that.
  if (!may[0].read) return 0;
  const { rows } = await client.query<{ name: string }>(
    'SELECT external_id AS name FROM pg_catalog.pg_replication_origin_status WHERE external_id IS NOT NULL',
  );
  const committers = commit.order === 'strict' ? 1 : commit.committers;
  return rows.filter(({ name }) => !name.startsWith('pgmm_') || !isInUse(name, committers)).length;
}

function checkLimits(
  settings: Settings,
  config: Config,
  version: number,
  created: number,
  leftOrigins: number,
): CheckResult[] {
  const need = requiredResources(config, created, leftOrigins);
  const atLeast = (name: string, wanted: number): CheckResult => {
    const found = Number(settings.get(name));
    if (found >= wanted) return ok(name, `${found} (needs ${wanted})`);
    return failed(name, `${found}, at least ${wanted} needed`, `ALTER SYSTEM SET ${name} = ${wanted};  ${RESTART}`);
  };
  const reserved =
    Number(settings.get('superuser_reserved_connections')) + Number(settings.get('reserved_connections') ?? 0);
  return [
    checkMaxPrepared(settings, config),
    ...requiredSettings(need, settings).map(([name, wanted]) => atLeast(name, wanted)),
    checkDatabaseCapacity(settings, need, version, reserved),
  ];
}

/** Reports how many more databases fit into the limits on slots, walsenders, replication origins and connections. */
function checkDatabaseCapacity(
  settings: Settings,
  need: RequiredResources,
  version: number,
  reserved: number,
): CheckResult {
  const { each } = need;
  const free = (name: string, taken: number): number => Number(settings.get(name)) - taken;
  const slots = free('max_replication_slots', need.replicationSlots) / each.slots;
  const origins = version >= 180_000 ? 'max_active_replication_origins' : 'max_replication_slots';
  const room = Math.min(
    ...[slots, free('max_wal_senders', need.walSenders) / each.slots],
    ...[free(origins, need.replicationOrigins) / each.origins],
    free('max_connections', need.connections + reserved) / each.connections,
  );
  return ok('more databases', `room for ${Math.max(0, Math.floor(room))}, at ${each.slots} replication slots each`);
}

function checkMaxPrepared(settings: Settings, config: Config): CheckResult {
  const name = 'max_prepared_transactions';
  const { preparedTransactions: least, preparedTransactionsAtMost: most } = requiredResources(config);
  const found = Number(settings.get(name));
  const fix = `ALTER SYSTEM SET ${name} = ${Math.max(least, most)};  ${RESTART}`;
  if (found === 0) return failed(name, '0: PREPARE TRANSACTION is disabled, and every write needs it', fix);
  if (found < least) return failed(name, `${found}, at least ${least} needed`, fix);
  if (found < most) {
    return warning(name, `${found}, too few if all ${most} clients of all nodes commit at once`, fix);
  }
  return ok(name, `${found} (needs ${most})`);
}

function checkModes(settings: Settings): CheckResult[] {
  const results: CheckResult[] = [];
  const setting = (name: string): string => settings.get(name) ?? '';
  results.push(
    setting('wal_level') === 'logical'
      ? ok('wal_level', 'logical')
      : failed('wal_level', setting('wal_level'), `ALTER SYSTEM SET wal_level = logical;  ${RESTART}`),
  );
  if (setting('event_triggers') === 'off') {
    const fix = `ALTER SYSTEM SET event_triggers = on;  ${RELOAD}`;
    results.push(failed('event_triggers', 'off: schema changes inside functions would not be detected', fix));
  }
  if (setting('default_transaction_read_only') === 'on') {
    const fix = `ALTER SYSTEM SET default_transaction_read_only = off;  ${RELOAD}`;
    results.push(warning('default_transaction_read_only', "on: this node's clients are read-only by default", fix));
  }
  for (const name of ['fsync', 'full_page_writes']) {
    if (setting(name) === 'on') continue;
    const fix = `ALTER SYSTEM SET ${name} = on;  ${RELOAD}`;
    results.push(warning(name, 'off: acknowledged commits can be lost in a power failure', fix));
  }
  // This setting of PostgreSQL 18 would invalidate the history slot, which is idle unless a node is catching up.
  if (!['', '0'].includes(setting('idle_replication_slot_timeout'))) {
    const fix = `ALTER SYSTEM SET idle_replication_slot_timeout = 0;  ${RELOAD}`;
    const found =
      'set: PostgreSQL would remove WAL that absent nodes need, or that this node needs while its proxy is down';
    results.push(warning('idle_replication_slot_timeout', found, fix));
  }
  const standbys = setting('synchronous_standby_names');
  if (matchesOwnWalsenders(standbys))
    results.push(failed('synchronous_standby_names', waitsForItself(standbys), NAME_STANDBYS));
  else if (standbys !== '') {
    const fix = `ALTER SYSTEM SET synchronous_standby_names = '';  ${RELOAD}`;
    const found = `'${standbys}': every prepare and commit also waits for that standby; keep this if it is to join`;
    results.push(warning('synchronous_standby_names', found, fix));
  }
  return results;
}

async function checkRole(client: pg.Client, { postgres }: Config): Promise<CheckResult> {
  const { rows } = await client.query<{ superuser: boolean }>(
    'SELECT rolsuper AS superuser FROM pg_catalog.pg_roles WHERE rolname = current_user',
  );
  if (rows[0].superuser) return ok('role', `${postgres.user} is a superuser`);
  const found =
    `${postgres.user} is not a superuser, and no GRANT can replace that: the proxy creates event triggers and a ` +
    'publication FOR ALL TABLES, and uses SET SESSION AUTHORIZATION (docs/security.md)';
  return failed('role', found, `ALTER ROLE ${quoteIdentifier(postgres.user)} SUPERUSER;`);
}

async function checkRecovery(client: pg.Client): Promise<CheckResult> {
  const { rows } = await client.query<{ standby: boolean }>('SELECT pg_catalog.pg_is_in_recovery() AS standby');
  if (!rows[0].standby) return ok('recovery', 'a primary');
  return failed('recovery', 'a standby is read-only', 'SELECT pg_promote();  or name the primary under postgres.host.');
}

async function checkClock(client: pg.Client): Promise<CheckResult> {
  const before = Date.now();
  const { rows } = await client.query<{ ms: number }>(
    'SELECT extract(epoch FROM pg_catalog.clock_timestamp())::float8 * 1000 AS ms',
  );
  const difference = Math.round(rows[0].ms - (before + Date.now()) / 2);
  const found = `the clock of PostgreSQL differs by ${Math.abs(difference)} ms`;
  if (Math.abs(difference) <= CLOCK_TOLERANCE_MS) return ok('clock', found);
  return warning('clock', found, 'Synchronize the clocks of all nodes (chrony, ntpd).');
}

/**
 * Warns of the prepared transactions of other programs, which hold locks and block the creation of slots. The cluster's
 * own prepared transactions are no problem, because the proxy resolves them at startup.
 */
async function checkPrepared(client: pg.Client, { cluster }: Config): Promise<CheckResult[]> {
  const { rows } = await client.query<{ gid: string; database: string; owner: string }>(
    'SELECT gid, database, owner FROM pg_catalog.pg_prepared_xacts ORDER BY prepared',
  );
  const foreign = rows.filter(({ gid }) => parseGid(gid)?.cluster !== cluster.name);
  if (foreign.length === 0)
    return [ok('prepared transactions', `none of other programs, ${rows.length} of this cluster`)];
  const other = foreign.map(({ gid }) => parseGid(gid)?.cluster).find((name) => name !== undefined);
  if (other !== undefined) {
    const fix = 'Check cluster.name. Do not finish them manually while that cluster uses this server.';
    return [warning('prepared transactions', `some belong to cluster "${other}", which may have committed them`, fix)];
  }
  const shown = foreign.slice(0, 5);
  const found = `${foreign.length} of other programs: they hold locks, and block the creation of replication slots`;
  const statements = shown.map(
    ({ gid, database }) => `In ${database}: COMMIT PREPARED or ROLLBACK PREPARED '${gid.replaceAll("'", "''")}';`,
  );
  return [warning('prepared transactions', found, statements.join('\n'))];
}
