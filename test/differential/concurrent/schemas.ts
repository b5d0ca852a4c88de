/**
 * The schemas and statements of schedules. The reference server (reference.ts) runs a statement completely or not
 * at all. A statement must therefore hold no lock that another needs while it waits, and its conditions must use only
 * columns that never change.
 */

/** A role that can log in, and has no privilege on any table. */
export const CALLER = 'differential_caller';

/** The keys that sessions compete for. Only the first two have a row at the start. */
export const KEYS = [1, 2, 3, 4];

export interface Template {
  /** The name for `--without`. */
  readonly name: string;
  /** `$1` stands for the key, and `$rows` for 200 rows whose keys no other statement uses. */
  readonly sql: string;
  /** Whether the proxy cannot know which key the statement locks. */
  readonly isOpaque?: boolean;
}

export interface Schema {
  readonly name: string;
  readonly definition: string;
  /** Referencing tables come first. Columns named `id` have sequence values, which are not compared. */
  readonly tables: readonly string[];
  /** Inserts the initial rows. */
  readonly rows: string;
  readonly templates: readonly Template[];
  /** Returns texts that are all equal as values of the key. The default is the number itself. */
  readonly spellings?: (key: number) => readonly string[];
  readonly tenants?: readonly string[];
  readonly role?: string;
}

const opaque = (template: Template): Template => ({ ...template, isOpaque: true });

const UPDATE = { name: 'update', sql: 'UPDATE t SET n = n + 1 WHERE k = $1 RETURNING n' };
const LOCK = { name: 'for update', sql: 'SELECT n FROM t WHERE k = $1 FOR UPDATE' };
const DELETE = { name: 'delete', sql: 'DELETE FROM t WHERE k = $1 RETURNING n' };
const INSERT = { name: 'insert', sql: 'INSERT INTO t (k) VALUES ($1)' };
const DO_NOTHING = { name: 'do nothing', sql: `${INSERT.sql} ON CONFLICT DO NOTHING` };
const UPSERT = { name: 'upsert', sql: `${INSERT.sql} ON CONFLICT (k) DO UPDATE SET n = t.n + 1 RETURNING n` };
const ADD_CHILD = { name: 'child', sql: 'INSERT INTO child (k) VALUES ($1)' };
const BY_KEY = [UPDATE, LOCK, DELETE, INSERT, DO_NOTHING, UPSERT];

const table = (name = 't', type = 'int'): string => `CREATE TABLE ${name} (k ${type} PRIMARY KEY, n int DEFAULT 0)`;
const CHILD = 'CREATE TABLE child (id bigserial PRIMARY KEY, k int REFERENCES t ON DELETE CASCADE)';
const PLAIN = { definition: table(), tables: ['t'], rows: 'INSERT INTO t VALUES (1), (2)' };
const KEEP_HISTORY = `EXECUTE format('INSERT INTO %I SELECT ($1).*', TG_TABLE_NAME || '_history') USING OLD`;
const TENANTS = ['tenant_a', 'tenant_b'];

const trigger = (event: string, body: string): string => `
  CREATE FUNCTION fire() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN ${body}; RETURN NULL; END$$;
  CREATE TRIGGER fire AFTER ${event} FOR EACH ROW EXECUTE FUNCTION fire()`;

const keyType = (type: string, spellings: (key: number) => string[]): Schema => ({
  name: `${type} key`,
  definition: table('t', type),
  tables: ['t'],
  rows: `INSERT INTO t VALUES ('${spellings(1)[0]}'), ('${spellings(2)[0]}')`,
  templates: BY_KEY,
  spellings,
});

const routines = (security: string): string => `${table()};
  CREATE FUNCTION bump(wanted int) RETURNS int LANGUAGE sql SECURITY ${security}
    AS 'UPDATE t SET n = n + 1 WHERE k = wanted RETURNING n';
  CREATE PROCEDURE twice(wanted int) LANGUAGE plpgsql SECURITY ${security}
    AS 'BEGIN UPDATE t SET n = 2 * n + 1 WHERE k = wanted; END'`;
const CALLS = [
  { name: 'function', sql: 'SELECT bump($1)' },
  { name: 'procedure', sql: 'CALL twice($1)' },
];

export const SCHEMAS: readonly Schema[] = [
  { ...PLAIN, name: 'deletes', templates: [DELETE, DELETE, INSERT, DO_NOTHING, UPSERT] },
  {
    ...PLAIN,
    name: 'counter trigger',
    definition: `${table()}; ${CHILD}; ${trigger('INSERT ON child', 'UPDATE t SET n = n + 1 WHERE k = NEW.k')}`,
    tables: ['child', 't'],
    templates: [UPDATE, ADD_CHILD, ADD_CHILD],
  },
  {
    ...PLAIN,
    name: 'execute trigger',
    definition: `${table()}; CREATE TABLE t_history (LIKE t);
      ${trigger('UPDATE ON t', KEEP_HISTORY)}`,
    tables: ['t_history', 't'],
    templates: [opaque(UPDATE), opaque(UPDATE), LOCK],
  },
  {
    name: 'lower index',
    definition:
      'CREATE TABLE t (id bigserial PRIMARY KEY, k text, n int DEFAULT 0); CREATE UNIQUE INDEX ON t (lower(k))',
    tables: ['t'],
    rows: `INSERT INTO t (k) VALUES ('user1'), ('User2')`,
    templates: [
      INSERT,
      DO_NOTHING,
      { ...UPSERT, sql: UPSERT.sql.replace('CONFLICT (k)', 'CONFLICT (lower(k))') },
      opaque({ ...UPDATE, sql: UPDATE.sql.replace('k = $1', 'lower(k) = lower($1)') }),
    ],
    spellings: (key) => [`user${key}`, `USER${key}`],
  },
  {
    name: 'tenants',
    definition: TENANTS.map((name) => `CREATE SCHEMA ${name}; ${table(`${name}.t`)}`).join(';'),
    tables: TENANTS.map((name) => `${name}.t`),
    rows: TENANTS.map((name) => `INSERT INTO ${name}.t VALUES (1), (2)`).join(';'),
    templates: BY_KEY,
    tenants: TENANTS,
  },
  {
    ...PLAIN,
    name: 'foreign key',
    definition: `${table()}; ${CHILD}`,
    tables: ['child', 't'],
    templates: [ADD_CHILD, ADD_CHILD, UPDATE, LOCK, opaque(DELETE)],
  },
  { ...PLAIN, name: 'routines', definition: routines('INVOKER'), templates: [...CALLS, UPDATE] },
  { ...PLAIN, name: 'roles', definition: routines('DEFINER'), templates: CALLS.map(opaque), role: CALLER },
  {
    ...PLAIN,
    name: 'conditions',
    templates: [
      UPDATE,
      opaque({ name: 'subquery', sql: UPDATE.sql.replace('k = $1', 'k IN (SELECT k FROM t WHERE k + 0 = $1)') }),
      opaque({ name: 'range', sql: LOCK.sql.replace('k = $1', 'k BETWEEN $1 AND $1') }),
    ],
  },
  {
    ...PLAIN,
    name: 'imports',
    templates: [
      UPDATE,
      UPSERT,
      { name: 'import', sql: `${INSERT.sql}, $rows ON CONFLICT (k) DO UPDATE SET n = t.n + 1` },
    ],
  },
  keyType('int', (key) => [`${key}`]),
  keyType('numeric', (key) => [`${key}`, `${key}.0`]),
  keyType('char(36)', (key) => [`key${key}`]),
  keyType('date', (key) => [`2020-01-0${key}`]),
  keyType('timestamptz', (key) => [`2020-01-0${key} 10:00:00+00`, `2020-01-0${key} 12:00:00+02`]),
  keyType('uuid', (key) => ['a', 'A'].map((digit) => `${digit}0000000-0000-0000-0000-00000000000${key}`)),
];

/** Returns the SQL that replaces the previous schedule's schema. */
export const creationOf = ({ definition, rows }: Schema): string => `
  DROP SCHEMA IF EXISTS public, ${TENANTS.join(', ')} CASCADE; CREATE SCHEMA public;
  GRANT USAGE ON SCHEMA public TO PUBLIC; ${definition}; ${rows}`;

/** Returns the SQL that lists all rows. */
export const contentsOf = ({ tables }: Schema): string =>
  tables.map((name) => `SELECT '${name}', to_jsonb(r) - 'id' FROM ${name} r ORDER BY 2`).join(';');
