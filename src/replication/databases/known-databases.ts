import { isListedDatabase, isPattern } from '../../config/databases.ts';
import { commandText } from '../../runtime/command-text.ts';
import type { Gid } from '../../runtime/ids.ts';
import type { ControlClient } from '../../postgres/control-client.ts';

/**
 * A database of the cluster. The decision log identifies it by its _key_, which does not change when the database is
 * renamed. A returning node can therefore distinguish two databases that had the same name at different times. If the
 * database predates the cluster, the key is its original name; otherwise `newKey` generates it.
 */
export interface KnownDatabase {
  readonly key: string;
  readonly name: string;
}

/**
 * Matches the suffix that `newKey` appends. It is unusual enough that no ordinary database name is mistaken for a
 * generated key.
 */
const KEY = /#\d+\.[0-9a-z]+\.[0-9a-z]+$/;

/** Returns the key for a new database. It is unique because it is derived from the gid of the creating job. */
export function newKey(name: string, job: Gid): string {
  const [, , node, epoch, sequence] = job.split(':');
  return `${name}#${node}.${epoch}.${sequence}`;
}

/** Whether this is the key of a database that was created through a proxy. */
export const isCreated = (key: string): boolean => KEY.test(key);

/**
 * Each database's key is stored in the name of a replication origin: `<this prefix><database OID>_<key in hex>`. The
 * origin's position is unused. Replication origins suit this purpose because they are visible from every database, and
 * are included in physical copies but not in dumps. Using the OID lets a key survive a rename.
 */
const LABEL = 'pgmm_database_';
/**
 * A replication origin with this prefix marks a database as dropped or renamed through a proxy. The marker is for
 * databases that predate the cluster, whose names the configuration may still list.
 */
const FORMER = 'pgmm_former_';
/**
 * A replication origin with this prefix marks a database as having missed commits, because this node's configuration
 * did not list the database for some time.
 */
const LEFT_OUT = 'pgmm_left-out_';
/**
 * A replication origin with this prefix and a database's key marks that database as about to be dropped. The other
 * nodes have already dropped it. Catch-up has therefore skipped its last transactions, and its data is incomplete.
 */
const PENDING_DROP = 'pgmm_hollow_';
/**
 * A replication origin `<this prefix><database OID>_<name in hex>` records which database had a name that the
 * configuration lists. Another OID shows that the database was dropped or renamed directly, and created again.
 */
const LISTED = 'pgmm_listed_';

const toHex = (text: string): string => Buffer.from(text).toString('hex');
const fromHex = (hex: string): string => Buffer.from(hex, 'hex').toString();

const HEX_NAME = `pg_catalog.encode(pg_catalog.convert_to(d.datname, 'SQL_ASCII'), 'hex')`;
const LISTED_NAME = `'${LISTED}' || d.oid || '_' || ${HEX_NAME}`;

const FOUND = `
SELECT d.datname AS name, d.datallowconn AS allowed, d.datistemplate AS template, l.label,
  EXISTS (SELECT FROM pg_catalog.pg_replication_origin o
    WHERE o.roname ~ ('^${LISTED}[0-9]+_' || ${HEX_NAME} || '$') AND o.roname <> ${LISTED_NAME}) AS "isReplaced"
FROM pg_catalog.pg_database d
LEFT JOIN LATERAL (
  SELECT pg_catalog.substr(o.roname, pg_catalog.length(p.prefix) + 1) AS label
  FROM (SELECT '${LABEL}' || d.oid || '_' AS prefix) p
  JOIN pg_catalog.pg_replication_origin o ON pg_catalog.starts_with(o.roname, p.prefix)
  LIMIT 1
) l ON true ORDER BY d.oid`;

const NAMES = `
SELECT o.roname AS name FROM pg_catalog.pg_replication_origin o 
WHERE o.roname ~ '^(${FORMER}|${LEFT_OUT}|${PENDING_DROP})' OR (
  pg_catalog.starts_with(o.roname, '${LABEL}')
  AND NOT EXISTS (SELECT FROM pg_catalog.pg_database d
    WHERE pg_catalog.starts_with(o.roname, '${LABEL}' || d.oid || '_')))`;

/** A database that exists on the server. `key` is undefined if no key is recorded for it. */
export interface FoundDatabase {
  readonly name: string;
  readonly allowed: boolean;
  readonly template: boolean;
  readonly key: string | undefined;
  /** Whether another database had this name while the configuration listed it. */
  readonly isReplaced?: boolean;
}

export interface FoundDatabases {
  readonly present: readonly FoundDatabase[];
  /** The names of databases that were dropped or renamed through a proxy. The configuration may still list them. */
  readonly former: ReadonlySet<string>;
  /** The keys of databases that were dropped directly on PostgreSQL, bypassing the proxy. */
  readonly missing: readonly string[];
  /** The names of databases that have missed commits, because the configuration did not list them for some time. */
  readonly leftOut: readonly string[];
  /** The keys of databases that are about to be dropped, and whose last transactions were skipped during catch-up. */
  readonly pendingDrop: readonly string[];
}

/**
 * Reads the server's databases and the proxy's records about them, such as their keys. Each record is stored as the
 * name of a replication origin.
 */
export async function findDatabases(client: Pick<ControlClient, 'ask'>): Promise<FoundDatabases> {
  const { rows } = await client.ask<Omit<FoundDatabase, 'key'> & { label: string | null }>(FOUND);
  const others = (await client.ask<{ name: string }>(NAMES)).rows.map(({ name }) => name);
  return {
    present: rows.map(({ label, ...found }) => ({ ...found, key: label === null ? undefined : fromHex(label) })),
    former: new Set(others.filter((one) => one.startsWith(FORMER)).map((one) => fromHex(one.slice(FORMER.length)))),
    pendingDrop: others
      .filter((one) => one.startsWith(PENDING_DROP))
      .map((one) => fromHex(one.slice(PENDING_DROP.length))),
    leftOut: others.filter((one) => one.startsWith(LEFT_OUT)).map((one) => fromHex(one.slice(LEFT_OUT.length))),
    missing: others.filter((one) => one.startsWith(LABEL)).map((one) => fromHex(one.replace(/^.*_/, ''))),
  };
}

/**
 * Matches the names of the extra databases that a logical reclone produces: the copies being loaded, and the replaced
 * originals. See features/reclone/logical-copy/names.ts.
 */
const COPY = /_pgmm_(?:copy|old_\w+)$/;

/**
 * Returns the server's databases that belong to the cluster, beginning with the first database. `databases` is the
 * configured list. A database that was created through a proxy belongs to the cluster even if it is not listed.
 */
export function pickDatabases(found: FoundDatabases, databases: readonly string[]): KnownDatabase[] {
  const keys = new Set(found.present.map(({ key }) => key));
  const known = found.present.flatMap(({ name, key, allowed, template }): KnownDatabase[] => {
    if (key !== undefined) return allowed ? [{ key, name }] : [];
    if (databases.includes(name)) return found.former.has(name) || keys.has(name) ? [] : [{ key: name, name }];
    const isFree = !found.former.has(name) && !keys.has(name) && !KEY.test(name) && !COPY.test(name);
    return allowed && !template && isFree && isListedDatabase(name, databases) ? [{ key: name, name }] : [];
  });
  const isFirst = ({ key }: KnownDatabase): number => Number(key === databases[0]);
  return known.sort((a, b) => isFirst(b) - isFirst(a));
}

/** The server lacks a database that it must have. */
export class MissingDatabase extends Error {
  override readonly name = 'MissingDatabase';

  constructor(database: string) {
    super(
      `database "${database}" exists in the cluster, but not on this server: copy another node's data with ` +
        `"${commandText('reclone')}"`,
    );
  }
}

/** Like `pickDatabases`, but throws if a required database is missing or has missed commits. */
export function chooseDatabases(found: FoundDatabases, databases: readonly string[]): KnownDatabase[] {
  const keys = new Set(found.present.map(({ key }) => key));
  const known = pickDatabases(found, databases);
  const lost = [
    ...found.missing.map((key) => key.replace(KEY, '')),
    ...databases.filter(
      (name) =>
        !isPattern(name) && !found.former.has(name) && !known.some(({ key }) => key === name) && !keys.has(name),
    ),
  ].at(0);
  const behind = known.find(({ key }) => found.leftOut.includes(key));
  if (behind !== undefined)
    throw new Error(
      `database "${behind.name}" lacks what was committed while it was not listed under "databases": copy the ` +
        `data again with "${commandText('reclone')}"`,
    );
  if (lost !== undefined) throw new MissingDatabase(lost);
  const replaced = found.present.find(
    ({ name, isReplaced }) =>
      isReplaced && databases.includes(name) && known.some((one) => one.key === name && one.name === name),
  );
  if (replaced !== undefined)
    throw new Error(
      `database "${replaced.name}" was replaced directly on this server, and may lack the cluster's commits: put the ` +
        `former one back, or copy the data again with "${commandText('reclone')}"`,
    );
  return known;
}

const RECORD_KEY = `
SELECT pg_catalog.pg_replication_origin_create(n.name) FROM (
  SELECT '${LABEL}' || d.oid || '_' || $2::pg_catalog.text AS name FROM pg_catalog.pg_database d WHERE d.datname = $1
) n WHERE NOT EXISTS (SELECT FROM pg_catalog.pg_replication_origin o WHERE o.roname = n.name)`;

/** Records a database's key in the server, which makes the database part of the cluster. */
export async function recordKey(client: ControlClient, { key, name }: KnownDatabase): Promise<void> {
  await client.ask(RECORD_KEY, [name, toHex(key)]);
}

const RECORD_LISTED = `
WITH listed AS (SELECT ${LISTED_NAME} AS name FROM pg_catalog.pg_database d WHERE d.datname = ANY ($1))
SELECT CASE WHEN o.roname IS NULL THEN pg_catalog.pg_replication_origin_create(l.name)::pg_catalog.text
  ELSE pg_catalog.pg_replication_origin_drop(o.roname)::pg_catalog.text END
FROM listed l
FULL JOIN (SELECT roname FROM pg_catalog.pg_replication_origin WHERE pg_catalog.starts_with(roname, '${LISTED}')) o
  ON o.roname = l.name COLLATE "C"
WHERE o.roname IS NULL OR l.name IS NULL`;

/**
 * Records which databases have the names in the setting `databases`, and forgets all other names. `accepted` must come
 * from `chooseDatabases`. The first database is omitted, because it has the server's identity.
 */
export async function recordListed(
  client: ControlClient,
  accepted: readonly KnownDatabase[],
  databases: readonly string[],
): Promise<void> {
  const listed = accepted.filter(({ key, name }) => key === name && databases.includes(name, 1));
  await client.ask(RECORD_LISTED, [listed.map(({ name }) => name)]);
}

async function createMarker(client: ControlClient, origin: string): Promise<void> {
  await client.ask(
    `SELECT pg_catalog.pg_replication_origin_create($1)
     WHERE NOT EXISTS (SELECT FROM pg_catalog.pg_replication_origin WHERE roname = $1)`,
    [origin],
  );
}

/**
 * Records that a database was dropped or renamed, so that its name is ignored if the configuration still lists it.
 * Needed only for databases that predate the cluster.
 */
export const markFormer = (client: ControlClient, name: string): Promise<void> =>
  createMarker(client, FORMER + toHex(name));

/** Records that the database of this name, if it still exists, misses commits from now on. */
export const markLeftOut = (client: ControlClient, name: string): Promise<void> =>
  createMarker(client, LEFT_OUT + toHex(name));

export const markPendingDrop = (client: ControlClient, key: string): Promise<void> =>
  createMarker(client, PENDING_DROP + toHex(key));

export async function clearPendingDrop(client: ControlClient, keys: readonly string[]): Promise<void> {
  await client.ask(
    `SELECT pg_catalog.pg_replication_origin_drop(roname) FROM pg_catalog.pg_replication_origin
     WHERE roname = ANY ($1)`,
    [keys.map((key) => PENDING_DROP + toHex(key))],
  );
}

/** Removes a database's recorded key. Call this before dropping the database, or it would be reported as missing. */
export async function forgetKey(client: ControlClient, name: string): Promise<void> {
  await client.ask(
    `SELECT pg_catalog.pg_replication_origin_drop(o.roname) FROM pg_catalog.pg_replication_origin o
     JOIN pg_catalog.pg_database d ON pg_catalog.starts_with(o.roname, '${LABEL}' || d.oid || '_')
     WHERE d.datname = $1`,
    [name],
  );
}
