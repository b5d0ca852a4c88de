/**
 * Returns PL/pgSQL that copies the catalog rows of `relation` under a new OID. The copy is an alias, through which the
 * table's file can be read without locking the table (locked-rows.sql).
 *
 * `changes` overrides columns of the copy, with `$2` for the new OID. The column list is built at run time, because it
 * depends on the PostgreSQL version.
 */
const copyRows = (catalog: string, key: string, changes: Readonly<Record<string, string>>): string => `EXECUTE (
      SELECT format('INSERT INTO ${catalog} SELECT %s FROM ${catalog} WHERE ${key} = $1',
        string_agg(coalesce(changes ->> a.attname, a.attname), ', ' ORDER BY a.attnum))
      FROM pg_attribute a, CAST($json$${JSON.stringify({ [key]: '$2', ...changes })}$json$ AS json) changes
      WHERE a.attrelid = '${catalog}'::regclass AND a.attnum > 0) USING relation, alias;`;

export const ALIAS_CLASS = copyRows('pg_class', 'oid', {
  relname: `concat('alias ', $2)`,
  relnamespace: `'multimaster'::regnamespace`,
  reltype: '0',
  relchecks: '0',
  relhasindex: 'false',
  relhasrules: 'false',
  relhastriggers: 'false',
  relhassubclass: 'false',
  relrowsecurity: 'false',
  relispartition: 'false',
});

export const ALIAS_COLUMNS = copyRows('pg_attribute', 'attrelid', {
  atthasdef: 'false',
  attnotnull: 'false',
  attgenerated: `''`,
});
