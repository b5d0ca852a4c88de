import { createHash } from 'node:crypto';
import type { ClientBase } from 'pg';
import { HAS_OWN_SCHEMA, hasOwnTable, REFUSE_FOREIGN_SCHEMA } from './own-schema.ts';
import type { NodeId } from '../runtime/ids.ts';
import { literal, quote } from '../runtime/sql-text.ts';
import { findFiringOnReplay, findLoginTriggers } from './firing.ts';
import { LockBudget } from './lock-budget.ts';
import { XID_RELATIONS } from './model/stored-xids.ts';
import type { CatalogModule } from './module.ts';
import { INSTALLING } from './sql/constants.ts';
import { fragment, MODULES } from './sql/library.ts';
import { EVENT_TRIGGERS, TYPE_TRIGGER } from './sql/triggers/event-triggers.ts';

/** The database is unsuitable for a cluster, or has an installation that this program cannot upgrade. */
class CatalogError extends Error {
  override readonly name = 'CatalogError';
}

/**
 * The version of the tables in schema `multimaster`. Functions need no version: they are replaced whenever FINGERPRINT
 * changes.
 */
const CATALOG_VERSION = 1;
/**
 * The version that is recorded while a new node's installation is only partly committed. Some sequences may still have
 * another node's position then.
 */
const INCOMPLETE_VERSION = 0;
/** The publication that every slot of the proxy reads. */
export const PUBLICATION = 'pgmm';

const ENSURE_SECRET = fragment('ensure_secret');
/** An upgrade drops no relation, and must not lock one; see sql/base/own-relations.sql. */
const DETACH_FOR_UPGRADE = fragment('detach_own_objects', 'false');

/** Returns the SQL of the given part of every module, each preceded by a comment that names the module. */
function sections(part: keyof CatalogModule): string[] {
  return Object.entries(MODULES).flatMap(([name, { [part]: sql }]) =>
    sql === undefined ? [] : [`-- ==== ${name}: ${part}\n${sql}\n`],
  );
}

/** Runs the migrations, and then creates or replaces the objects of all modules. */
const INSTALL_SQL = [...sections('migrate'), ...sections('install'), ...sections('grants')].join('\n');

/**
 * A hash of the SQL to install. If the hash stored in a database differs, INSTALL_SQL is run there again. Nodes never
 * compare their fingerprints with each other.
 */
const FINGERPRINT = createHash('sha256')
  .update(INSTALL_SQL)
  .update(JSON.stringify(EVENT_TRIGGERS))
  .digest('hex')
  .slice(0, 16);

/** How long an installation waits for a table that another session has locked. */
const LOCK_TIMEOUT = '30s';
const BEGIN = `BEGIN; SET LOCAL session_replication_role = replica; SET LOCAL lock_timeout = '${LOCK_TIMEOUT}';
  SET LOCAL search_path = pg_catalog; SET LOCAL jit = off`;
const BEGIN_INSTALLING = `${BEGIN}; SET LOCAL ${INSTALLING} = on`;

export interface CatalogOptions {
  readonly nodeId: NodeId | number;
  /** The maximum number of nodes; see the setting `sequences.stride`. */
  readonly stride: number;
  /** Whether the proxy logs in to PostgreSQL with a password. */
  readonly hasPassword?: boolean;
  /** The setting `type_oids`. The default is `cluster`. */
  readonly typeOids?: 'cluster' | 'local' | undefined;
  /** Whether the setting `session.stored_transaction_ids` lets clients compare transaction IDs as on one server. */
  readonly hasLocalXids?: boolean | undefined;
}

interface Installed {
  readonly version: number;
  readonly fingerprint: string;
  readonly node_id: number;
  readonly stride: number;
  readonly same_system: boolean;
}

/**
 * Installs or upgrades schema `multimaster` in the database of `client`, which must be a superuser's connection with no
 * open transaction. The function is idempotent, so it can run at every start. It uses one transaction, unless it must
 * alter more relations than the lock table has room for.
 *
 * Every node installs for itself. The rows written here are in schema `multimaster`, whose changes are not replayed.
 */
export async function installCatalog(client: ClientBase, options: CatalogOptions): Promise<void> {
  try {
    await client.query(BEGIN_INSTALLING);
    await ensureOwnSchema(client);
    const installed = await readInstalled(client);
    checkInstalled(installed, options);
    const login = (await findLoginTriggers(client)).at(0);
    if (login !== undefined) throw new CatalogError(`${login.why}: ${login.cure}`);
    await refuseFiringOnReplay(client);
    const isOutdated = installed?.fingerprint !== FINGERPRINT;
    if (isOutdated) await dropInstalledTriggers(client);
    await client.query(ENSURE_SECRET);
    if (isOutdated) await client.query(DETACH_FOR_UPGRADE + INSTALL_SQL);
    await client.query('SAVEPOINT test; SELECT multimaster.check_run_as(); ROLLBACK TO test; RELEASE test');
    await recordInstallation(client, options);
    await client.query(fragment('record_own_role', options.hasPassword === true ? fragment('password_hash') : 'NULL'));
    await ensureTriggers(client, options);
    await client.query(fragment('list_unknown_code'));
    await client.query(fragment('extend_activity_view'));
    const isNewNode =
      installed?.node_id !== options.nodeId || !installed.same_system || installed.version === INCOMPLETE_VERSION;
    await client.query(
      options.hasLocalXids === true
        ? fragment('remove_xid_offset', XID_RELATIONS)
        : fragment('choose_xid_offset', String(isNewNode)),
    );
    const budget = new LockBudget(client, async () => {
      if (isNewNode) await client.query(`UPDATE multimaster.installation SET version = ${INCOMPLETE_VERSION}`);
      await client.query(`${fragment('attach_own_objects')} COMMIT; ${BEGIN_INSTALLING}`);
      await recordInstallation(client, options);
    });
    await adaptExistingRelations(client, budget, isNewNode);
    // The publication comes last, because a published table without a replica identity cannot be updated.
    await ensurePublication(client);
    await client.query(fragment('attach_own_objects'));
    await client.query('COMMIT');
  } catch (error) {
    await client.query('ROLLBACK').catch(() => undefined);
    throw error;
  }
}

const CLEAR_TEMPLATE_RECORDS = `
DO $do$ BEGIN
  IF ${hasOwnTable('job')} THEN
    TRUNCATE multimaster.job, multimaster.job_report, multimaster.job_state, multimaster.membership;
  END IF;
END $do$`;

/**
 * Deletes the rows that a new database inherited from its template: the template's jobs, and possibly the record of the
 * server's identity.
 */
export async function clearTemplateRecords(client: ClientBase): Promise<void> {
  await client.query(`BEGIN; SET LOCAL session_replication_role = replica; ${CLEAR_TEMPLATE_RECORDS}; COMMIT`);
}

/**
 * Creates only schema `multimaster` with its tables and functions, so that a dump that refers to them can be restored
 * into a new database. The objects stay inactive until `installCatalog` runs.
 */
export async function createCatalog(client: ClientBase): Promise<void> {
  const settings = 'SET LOCAL session_replication_role = replica; SET LOCAL search_path = pg_catalog';
  await client.query(`BEGIN; ${settings}; ${ENSURE_SECRET} ${INSTALL_SQL} COMMIT`);
}

/**
 * Removes the proxy's objects, and restores the original definitions of users' tables and sequences. In a large schema
 * this takes several transactions. After an interruption, another call finishes the work.
 */
export async function uninstallCatalog(client: ClientBase): Promise<void> {
  try {
    await client.query(BEGIN);
    await client.query(fragment('detach_own_objects', 'true'));
    // In an installation of 0.10 or earlier, the last trigger depends on the first.
    for (const { name } of EVENT_TRIGGERS.toReversed()) await client.query(dropTrigger(name));
    await client.query(`DROP PUBLICATION IF EXISTS ${PUBLICATION}`);
    await restoreRelations(client);
    for (const sql of sections('uninstall')) await client.query(sql);
    await client.query('DROP SCHEMA IF EXISTS multimaster CASCADE');
    await client.query('COMMIT');
  } catch (error) {
    await client.query('ROLLBACK').catch(() => undefined);
    throw error;
  }
}

/** Reverts the proxy's changes to users' tables and sequences. */
async function restoreRelations(client: ClientBase): Promise<void> {
  const exists = async (object: string): Promise<boolean> =>
    (await client.query(`SELECT WHERE ${object} IS NOT NULL`)).rowCount === 1;
  if (!(await exists(`to_regclass('multimaster.installation')`))) return;
  const budget = new LockBudget(client, () => client.query(`COMMIT; ${BEGIN}`));
  // If the installed version is too old to have this function, it has changed no WHEN conditions.
  if (await exists(`to_regproc('multimaster.keep_from_replay')`))
    await budget.forEach(fragment('triggers_kept_from_replay'), 'multimaster.keep_from_replay(item::oid, false)');
  for (const statements of [
    fragment('restore_identities'),
    fragment('restore_sequences'),
    fragment('drop_own_triggers'),
  ])
    await budget.forEach(statements, 'multimaster.execute_quietly(item)');
}

/** Creates schema `multimaster`, unless a superuser has done so. Fails if another role has taken the name. */
async function ensureOwnSchema(client: ClientBase): Promise<void> {
  await client.query(REFUSE_FOREIGN_SCHEMA);
  if ((await client.query(`SELECT WHERE ${HAS_OWN_SCHEMA}`)).rowCount === 0)
    await client.query('CREATE SCHEMA multimaster');
}

async function readInstalled(client: ClientBase): Promise<Installed | undefined> {
  const { rows } = await client.query<{ found: boolean }>(`SELECT ${hasOwnTable('installation')} AS found`);
  if (!rows[0]?.found) return undefined;
  const installed = await client.query<Installed>(
    `SELECT version, fingerprint, node_id, stride, i.system_identifier = c.system_identifier AS same_system
     FROM multimaster.installation i, pg_control_system() c`,
  );
  return installed.rows[0];
}

function checkInstalled(installed: Installed | undefined, { stride }: CatalogOptions): void {
  if (installed === undefined) return;
  if (installed.version !== CATALOG_VERSION && installed.version !== INCOMPLETE_VERSION) {
    throw new CatalogError(
      `schema multimaster has version ${installed.version}, but this program requires version ${CATALOG_VERSION}`,
    );
  }
  if (installed.stride !== stride) {
    throw new CatalogError(
      `cannot change sequences.stride to ${stride}: sequences are already divided among ${installed.stride} nodes`,
    );
  }
}

async function refuseFiringOnReplay(client: ClientBase): Promise<void> {
  const found = await findFiringOnReplay(client);
  if (found.length === 0) return;
  const [{ what, cure }] = found;
  const others = found.length === 1 ? '' : `, and ${found.length - 1} more (see "pgmm check")`;
  throw new CatalogError(`${what} fires on replay, so its effects would be repeated on every node${others}: ${cure}`);
}

async function recordInstallation(client: ClientBase, { nodeId, stride }: CatalogOptions): Promise<void> {
  await client.query(
    `INSERT INTO multimaster.installation AS i (version, fingerprint, node_id, stride, system_identifier)
     SELECT $1, $2, $3, $4, c.system_identifier FROM pg_control_system() c
     ON CONFLICT (only_row) DO UPDATE
       SET (version, fingerprint, node_id, stride, system_identifier)
         = (excluded.version, excluded.fingerprint, excluded.node_id, excluded.stride, excluded.system_identifier)
       WHERE (i.*) IS DISTINCT FROM (excluded.*)`,
    [CATALOG_VERSION, FINGERPRINT, nodeId, stride],
  );
}

const dropTrigger = (name: string): string => `DROP EVENT TRIGGER IF EXISTS ${quote(name)};`;

/**
 * Drops the event triggers of whichever version is installed, including those that this version does not have. They
 * would fire while the functions are replaced, and call a mixture of two versions. `ensureTriggers` creates the current
 * triggers in the same transaction, so no other session runs without them.
 */
async function dropInstalledTriggers(client: ClientBase): Promise<void> {
  const { rows } = await client.query<{ name: string; is_member: boolean }>(fragment('installed_event_triggers'));
  if (rows.length === 0) return;
  const names = rows.map(({ name }) => quote(name));
  // ALTER EXTENSION fires event triggers, but statements about the triggers themselves do not.
  for (const name of names) await client.query(`ALTER EVENT TRIGGER ${name} DISABLE`);
  for (const { name, is_member } of rows)
    if (is_member) await client.query(`ALTER EXTENSION plpgsql DROP EVENT TRIGGER ${quote(name)}`);
  await client.query(`DROP EVENT TRIGGER ${names.join(', ')}`);
}

/** Applies a new value of `type_oids` to a database that has the catalog. Close the connection if this fails. */
export async function switchTypeOids(client: ClientBase, typeOids: CatalogOptions['typeOids']): Promise<void> {
  await client.query(BEGIN_INSTALLING);
  await ensureTriggers(client, { typeOids });
  await client.query(`${fragment('attach_own_objects')} COMMIT`);
}

async function ensureTriggers(client: ClientBase, { typeOids }: Pick<CatalogOptions, 'typeOids'>): Promise<void> {
  for (const trigger of EVENT_TRIGGERS) {
    if (trigger.name !== TYPE_TRIGGER || typeOids !== 'local') await ensureTrigger(client, trigger);
    else if ((await client.query('SELECT FROM pg_event_trigger WHERE evtname = $1', [TYPE_TRIGGER])).rowCount === 1)
      await client.query(DETACH_FOR_UPGRADE + dropTrigger(TYPE_TRIGGER));
  }
}

async function ensureTrigger(client: ClientBase, trigger: (typeof EVENT_TRIGGERS)[number]): Promise<void> {
  const wanted = trigger.always ? 'A' : 'O';
  const { rows } = await client.query<{ evtenabled: string; right: boolean }>(
    `SELECT e.evtenabled, e.evtevent = $2 AND e.evtfoid = $3::regprocedure
       AND e.evttags IS NOT DISTINCT FROM $4::text[] AS right
     FROM pg_event_trigger e WHERE e.evtname = $1`,
    [trigger.name, trigger.event, `multimaster.${trigger.calls}()`, trigger.tags ?? null],
  );
  if (rows[0]?.right && rows[0].evtenabled === wanted) return;
  await client.query(DETACH_FOR_UPGRADE + dropTrigger(trigger.name));
  const name = quote(trigger.name);
  const when = trigger.tags === undefined ? '' : `WHEN TAG IN (${trigger.tags.map(literal).join(', ')})`;
  await client.query(
    `CREATE EVENT TRIGGER ${name} ON ${trigger.event} ${when} EXECUTE FUNCTION multimaster.${trigger.calls}()`,
  );
  if (trigger.always) await client.query(`ALTER EVENT TRIGGER ${name} ENABLE ALWAYS`);
}

/**
 * Creates the publication of all tables, or replaces it if its options are wrong.
 *
 * - Partitions are published under their own names, because publish_via_partition_root omits TRUNCATE of a partition.
 * - From PostgreSQL 18 on, generated columns are published, although replay ignores them. Otherwise a table with such a
 *   column and REPLICA IDENTITY FULL could not be updated.
 */
async function ensurePublication(client: ClientBase): Promise<void> {
  const { rows } = await client.query<{ version: number; as_wanted: boolean | null }>(
    `SELECT current_setting('server_version_num')::int AS version,
       (SELECT p.puballtables AND p.pubinsert AND p.pubupdate AND p.pubdelete AND p.pubtruncate AND NOT p.pubviaroot
          AND coalesce(to_jsonb(p) ->> 'pubgencols', 's') = 's'
        FROM pg_publication p WHERE p.pubname = $1) AS as_wanted`,
    [PUBLICATION],
  );
  const found = rows[0];
  if (found.as_wanted === true) return;
  const generated = found.version >= 180_000 ? ', publish_generated_columns = stored' : '';
  await client.query(`${DETACH_FOR_UPGRADE} DROP PUBLICATION IF EXISTS ${PUBLICATION}`);
  await client.query(
    `CREATE PUBLICATION ${PUBLICATION} FOR ALL TABLES
     WITH (publish = 'insert, update, delete, truncate', publish_via_partition_root = false${generated})`,
  );
}

/**
 * Sets up existing tables and sequences for replication, as the event triggers do for new ones.
 *
 * `isNewNode` is true at the first installation, and after the node ID or the server has changed. Sequences are then
 * also advanced past the values in their tables. The reason is that copied data can contain values that this node once
 * generated, but not the positions that its sequences had reached.
 *
 * If `isNewNode` is false, only catalogs are read, to avoid a deadlock: a transaction in doubt may hold a lock on any
 * table or sequence, and may be unable to finish until the proxy has started.
 */
async function adaptExistingRelations(client: ClientBase, budget: LockBudget, isNewNode: boolean): Promise<void> {
  await budget.forEach(fragment('triggers_to_keep_from_replay'), 'multimaster.keep_from_replay(item::oid, true)');
  await budget.forEach(
    `SELECT c.oid FROM pg_class c
     WHERE c.relkind = 'r' AND c.relpersistence <> 't' AND c.oid >= 16384
       AND c.relnamespace NOT IN
         ('multimaster'::regnamespace, 'pg_catalog'::regnamespace, 'information_schema'::regnamespace)
       AND c.relnamespace::regnamespace::text NOT LIKE 'pg\\_temp\\_%'`,
    'multimaster.fix_identity(item::oid), multimaster.fix_deferrable(item::oid)',
  );
  await budget.forEach(
    `SELECT c.oid FROM pg_class c
     WHERE c.relkind = 'r' AND c.relpersistence = 'p' AND c.oid >= 16384
       AND c.relnamespace <> 'multimaster'::regnamespace
       AND (c.oid IN (SELECT a.attrelid FROM pg_attribute a WHERE a.attgenerated = 's')
         OR c.oid IN (SELECT a.attrelid FROM pg_attribute a
             WHERE ${fragment('may_be_lossy', 'a.atttypid')} OR ${fragment('may_hold_oids', 'a.atttypid')})
           AND (${fragment('has_inexact_column', 'c.oid')} OR ${fragment('has_lossy_column', 'c.oid')}))`,
    'multimaster.fix_generated_unless_locked(item::oid)',
  );
  await budget.forEach(
    fragment('unaligned_sequences', String(isNewNode)),
    `multimaster.align_sequence(item::oid, ${isNewNode})`,
  );
  if (!isNewNode) return;
  await client.query(fragment('renew_filenodes'));
  await budget.forEach(
    `SELECT c.oid FROM multimaster.sequence_block b
     JOIN pg_class c ON c.oid = b.sequence
     WHERE b.node = 0 AND NOT ${fragment('is_interleaved', 'b.sequence')}`,
    'multimaster.adopt_sequence(item::oid)',
  );
}
