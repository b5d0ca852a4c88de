import { isChosen, isPattern } from '../../config/databases.ts';
import { commandText } from '../../runtime/command-text.ts';
import type { Gid } from '../../runtime/ids.ts';
import type { ControlClient } from '../../postgres/control-client.ts';

/**
 * A database of the cluster. What the decision log calls it, its _key_, stays the same for as long as the database
 * exists, under whatever name: so a node that was away can tell a database from another one that had its name before,
 * or has it now. The key of one that was there before the cluster is its name; one that was created through a proxy has
 * another.
 */
export interface KnownDatabase {
  readonly key: string;
  readonly name: string;
}

/** Nothing was created through a proxy under such a name by accident: a database's own name is not taken for a key. */
const KEY = /#\d+\.[0-9a-z]+\.[0-9a-z]+$/;

/** The key of a database that is created by the job of this name, which never repeats. */
export function newKey(name: string, job: Gid): string {
  const [, , node, epoch, sequence] = job.split(':');
  return `${name}#${node}.${epoch}.${sequence}`;
}

/** Whether this is the key of a database that was created through a proxy. */
export const isCreated = (key: string): boolean => KEY.test(key);

/**
 * Keys are noted down where all databases of a server see them, dumps don't, and copies of the data directory do: as
 * replication origins without a position, which are nothing but names. By the database's object id, so that they go
 * along when it is renamed.
 */
const LABEL = 'pgmm_database_';
/**
 * What was there before the cluster, and was dropped or renamed through a proxy, though the configuration may still
 * name it.
 */
const FORMER = 'pgmm_former_';
/** What the configuration named, and did not while others went on committing there: it lacks that. */
const LEFT_OUT = 'pgmm_left-out_';
/**
 * By key: what the other nodes have dropped, and this one is about to; it lacks what was committed there in between.
 */
const HOLLOW = 'pgmm_hollow_';

const toHex = (text: string): string => Buffer.from(text).toString('hex');
const fromHex = (hex: string): string => Buffer.from(hex, 'hex').toString();

const FOUND = `
SELECT d.datname AS name, d.datallowconn AS allowed, d.datistemplate AS template, l.label FROM pg_catalog.pg_database d
LEFT JOIN LATERAL (
  SELECT pg_catalog.substr(o.roname, pg_catalog.length(p.prefix) + 1) AS label
  FROM (SELECT '${LABEL}' || d.oid || '_' AS prefix) p JOIN pg_catalog.pg_replication_origin o ON pg_catalog.starts_with(o.roname, p.prefix)
  LIMIT 1
) l ON true ORDER BY d.oid`;

const NAMES = `
SELECT o.roname AS name FROM pg_catalog.pg_replication_origin o 
WHERE o.roname ~ '^(${FORMER}|${LEFT_OUT}|${HOLLOW})' OR (
  pg_catalog.starts_with(o.roname, '${LABEL}')
  AND NOT EXISTS (SELECT FROM pg_catalog.pg_database d WHERE pg_catalog.starts_with(o.roname, '${LABEL}' || d.oid || '_')))`;

/** A database as the server has it; `key` where one was noted down. */
export interface FoundDatabase {
  readonly name: string;
  readonly allowed: boolean;
  readonly template: boolean;
  readonly key: string | undefined;
}

export interface FoundDatabases {
  readonly present: readonly FoundDatabase[];
  /** Names that the configuration may give, and that are none of the cluster's any more. */
  readonly former: ReadonlySet<string>;
  /** Keys of databases that were dropped past the proxy. */
  readonly missing: readonly string[];
  /** Names of databases that lack something, as they were not the cluster's for a while. */
  readonly leftOut: readonly string[];
  /** Keys of databases that are about to be dropped, and lack something until then. */
  readonly hollow: readonly string[];
}

/** Reads only. */
export async function findDatabases(client: Pick<ControlClient, 'ask'>): Promise<FoundDatabases> {
  const { rows } = await client.ask<Omit<FoundDatabase, 'key'> & { label: string | null }>(FOUND);
  const others = (await client.ask<{ name: string }>(NAMES)).rows.map(({ name }) => name);
  return {
    present: rows.map(({ label, ...found }) => ({ ...found, key: label === null ? undefined : fromHex(label) })),
    former: new Set(others.filter((one) => one.startsWith(FORMER)).map((one) => fromHex(one.slice(FORMER.length)))),
    hollow: others.filter((one) => one.startsWith(HOLLOW)).map((one) => fromHex(one.slice(HOLLOW.length))),
    leftOut: others.filter((one) => one.startsWith(LEFT_OUT)).map((one) => fromHex(one.slice(LEFT_OUT.length))),
    missing: others.filter((one) => one.startsWith(LABEL)).map((one) => fromHex(one.replace(/^.*_/, ''))),
  };
}

/** What a logical copy is loaded as, and what it leaves behind; see reclone/logical-copy/names.ts. */
const COPY = /_pgmm_(?:copy|old_\w+)$/;

/**
 * Which of the server's databases belong to the cluster, the first of `databases:` first. What was created through a
 * proxy does, whatever the configuration says.
 */
export function pickDatabases(found: FoundDatabases, databases: readonly string[]): KnownDatabase[] {
  const keys = new Set(found.present.map(({ key }) => key));
  const known = found.present.flatMap(({ name, key, allowed, template }): KnownDatabase[] => {
    if (key !== undefined) return allowed ? [{ key, name }] : [];
    if (databases.includes(name)) return found.former.has(name) || keys.has(name) ? [] : [{ key: name, name }];
    const isFree = !found.former.has(name) && !keys.has(name) && !KEY.test(name) && !COPY.test(name);
    return allowed && !template && isFree && isChosen(name, databases) ? [{ key: name, name }] : [];
  });
  const isHome = ({ key }: KnownDatabase): number => Number(key === databases[0]);
  return known.sort((a, b) => isHome(b) - isHome(a));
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

/** The same. Throws where one is missing that must be there, or lacks something. */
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
  return known;
}

const NOTE = `
SELECT pg_catalog.pg_replication_origin_create(n.name) FROM (
  SELECT '${LABEL}' || d.oid || '_' || $2::pg_catalog.text AS name FROM pg_catalog.pg_database d WHERE d.datname = $1
) n WHERE NOT EXISTS (SELECT FROM pg_catalog.pg_replication_origin o WHERE o.roname = n.name)`;

/** From now on the database of this name is the cluster's, under this key. */
export async function noteKey(client: ControlClient, { key, name }: KnownDatabase): Promise<void> {
  await client.ask(NOTE, [name, toHex(key)]);
}

async function note(client: ControlClient, origin: string): Promise<void> {
  await client.ask(
    `SELECT pg_catalog.pg_replication_origin_create($1) WHERE NOT EXISTS (SELECT FROM pg_catalog.pg_replication_origin WHERE roname = $1)`,
    [origin],
  );
}

/**
 * The configuration names a database that is not the cluster's any more under that name: it was there before, and was
 * dropped or renamed.
 */
export const noteFormer = (client: ControlClient, name: string): Promise<void> => note(client, FORMER + toHex(name));

/** The database of this name stays behind from now on, if there still is one. */
export const noteLeftOut = (client: ControlClient, name: string): Promise<void> => note(client, LEFT_OUT + toHex(name));

export const noteHollow = (client: ControlClient, key: string): Promise<void> => note(client, HOLLOW + toHex(key));

export async function forgetHollow(client: ControlClient, keys: readonly string[]): Promise<void> {
  await client.ask(
    'SELECT pg_catalog.pg_replication_origin_drop(roname) FROM pg_catalog.pg_replication_origin WHERE roname = ANY ($1)',
    [keys.map((key) => HOLLOW + toHex(key))],
  );
}

/** To be called before the database of this name is dropped: otherwise it would be missed. */
export async function forgetKey(client: ControlClient, name: string): Promise<void> {
  await client.ask(
    `SELECT pg_catalog.pg_replication_origin_drop(o.roname) FROM pg_catalog.pg_replication_origin o
     JOIN pg_catalog.pg_database d ON pg_catalog.starts_with(o.roname, '${LABEL}' || d.oid || '_') WHERE d.datname = $1`,
    [name],
  );
}
