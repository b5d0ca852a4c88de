import type { ClientBase } from 'pg';
import { forEachPaced } from '../../runtime/pace.ts';
import { OidQuery, pages } from './query.ts';

/** The SQL that reads one kind of catalog object. */
interface KindSql {
  /** A FROM list with a WHERE clause, which has one row `o` for each object. */
  readonly from: string;
  /** An int8 hash that differs between objects, and changes whenever the result of `columns` may change. */
  readonly version: string;
  /** An estimate of the object's size, in which a column of a table counts as 1. */
  readonly weight: string;
  /** The select list of the object's definition. */
  readonly columns: string;
}

interface Version {
  readonly oid: number;
  readonly version: string;
  readonly weight: number;
}

/** The queries for one kind of catalog object, and the function that converts their rows. */
export interface ObjectKind<Definition> {
  /** Returns an SQL expression that combines the versions of all objects `o`, or of those that meet a condition. */
  readonly fingerprint: (only?: string) => string;
  /** Lists the OIDs of all objects. The query ignores its parameter. */
  readonly list: OidQuery<{ oids: number[] }>;
  readonly versions: OidQuery<Version>;
  readonly definitions: OidQuery<{ oid: number; version: string; json: string }>;
  readonly read: (json: string) => Definition | Promise<Definition>;
}

export function objectKind<Definition>(
  name: string,
  { from, version, weight, columns }: KindSql,
  convert: (row: never) => Definition | Promise<Definition>,
): ObjectKind<Definition> {
  const select = (more: string): string =>
    `SELECT o.oid, (${version})::text AS version, ${more} FROM ${from} AND o.oid = ANY ($1)`;
  const json = `(SELECT pg_catalog.to_json(d)::text FROM (SELECT ${columns}) d) AS json`;
  return {
    fingerprint: (only = 'true') =>
      `(SELECT coalesce(pg_catalog.bit_xor(${version}), 0)::text FROM ${from} AND ${only})`,
    list: new OidQuery(`list of ${name}`, `SELECT pg_catalog.to_json(ARRAY(SELECT o.oid::int8 FROM ${from})) AS oids`),
    versions: new OidQuery(`versions of ${name}`, select(`(${weight})::int4 AS weight`)),
    definitions: new OidQuery(name, select(json)),
    read: (text) => convert(JSON.parse(text) as never),
  };
}

/** The limits of one query. They keep each query short, because others wait for the same connection. */
const VERSIONS_PER_QUERY = 250;
const WEIGHT_PER_QUERY = 5000;

/** Called for a created, changed or dropped object. */
type Listener<Definition> = (oid: number, before: Definition | undefined, now: Definition | undefined) => void;

/**
 * The definitions of all objects of one kind. Each is stored with the version that the same snapshot showed, so a
 * concurrent change or a failed query leaves nothing that a later comparison would miss.
 */
export class ObjectCache<Definition> {
  readonly #client: ClientBase;
  readonly #kind: ObjectKind<Definition>;
  readonly #changed: Listener<Definition>;
  readonly #definitions = new Map<number, Definition>();
  readonly #versions = new Map<number, string>();
  #fingerprint = 0n;

  constructor(client: ClientBase, kind: ObjectKind<Definition>, changed: Listener<Definition>) {
    this.#client = client;
    this.#kind = kind;
    this.#changed = changed;
  }

  get byOid(): ReadonlyMap<number, Definition> {
    return this.#definitions;
  }

  /** Compares all objects with the catalogs, and returns the OIDs of those that differ. Changes nothing. */
  async findChanged(): Promise<number[]> {
    const [{ oids }] = await this.#kind.list.run(this.#client, [0]);
    const created = oids.filter((oid) => !this.#definitions.has(oid));
    const changed = await this.#compare([...this.#definitions.keys()]);
    return [...created, ...changed.map(({ oid }) => oid)];
  }

  /**
   * Reloads the changed objects, unless the current value of `ObjectKind.fingerprint` shows that there are none. If the
   * fingerprint covers only some objects, `oids` lists them, and must include all cached objects.
   */
  async refreshAll(fingerprint: string, oids?: ReadonlySet<number>): Promise<void> {
    if (BigInt(fingerprint) !== this.#fingerprint) await this.refresh(oids ?? (await this.findChanged()));
  }

  /** Reloads those of the given objects that were created, changed or dropped. Other OIDs are ignored. */
  async refresh(oids: Iterable<number>): Promise<void> {
    for (const page of pages(await this.#compare(oids), WEIGHT_PER_QUERY, ({ weight }) => weight)) {
      const missing = new Set(page.map(({ oid }) => oid));
      const rows = await this.#kind.definitions.run(this.#client, [...missing]);
      await forEachPaced(rows, async ({ oid, version, json }) => {
        missing.delete(oid);
        this.#store(oid, version, await this.#kind.read(json));
      });
      await forEachPaced(missing, (oid) => this.#store(oid, '0', undefined));
    }
  }

  /** Forgets the versions, so that the next comparison finds every object changed. */
  invalidate(): void {
    for (const oid of this.#versions.keys()) this.#versions.set(oid, '0');
    this.#fingerprint = 0n;
  }

  async #compare(oids: Iterable<number>): Promise<Omit<Version, 'version'>[]> {
    const changed: Omit<Version, 'version'>[] = [];
    for (const page of pages(oids, VERSIONS_PER_QUERY)) {
      const found = new Map((await this.#kind.versions.run(this.#client, page)).map((row) => [row.oid, row]));
      for (const oid of page)
        if (found.get(oid)?.version !== this.#versions.get(oid)) changed.push(found.get(oid) ?? { oid, weight: 1 });
    }
    return changed;
  }

  #store(oid: number, version: string, now: Definition | undefined): void {
    const before = this.#definitions.get(oid);
    this.#fingerprint ^= BigInt(this.#versions.get(oid) ?? 0) ^ BigInt(version);
    if (now === undefined) {
      this.#definitions.delete(oid);
      this.#versions.delete(oid);
    } else {
      this.#definitions.set(oid, now);
      this.#versions.set(oid, version);
    }
    this.#changed(oid, before, now);
  }
}
