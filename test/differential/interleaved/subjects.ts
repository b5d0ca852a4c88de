/**
 * The objects and statements of pairs. `@name` is a schema, role or other global name that only one run uses. The
 * search path is `@front, @s`, and only `@s` exists at the start. Objects named `x` are absent at the start, so that
 * some statements do nothing unless the other session has created them.
 */

/** Objects of one kind, with the statements that change or use them. */
export interface Subject {
  /** The name for `--without`. */
  readonly name: string;
  /** Runs after table `t` has been created. Columns named `id` have sequence values, which are not compared. */
  readonly setup: string;
  readonly changes: readonly string[];
  /** `$k` stands for a number above 10 that no other statement uses. */
  readonly writes: readonly string[];
  readonly needsSuperuser?: boolean;
}

/** Expands alternatives: `a {b|c}` gives `a b` and `a c`. */
function expand(text: string): string[] {
  const found = /\{([^{}]*)\}/.exec(text);
  if (found === null) return [text];
  return found[1].split('|').flatMap((choice) => expand(text.replace(found[0], () => choice)));
}

const all = (...texts: string[]): string[] => [...new Set(texts.flatMap(expand))];

/** Exchanges two names. `rename` has `%` in the places of the old and the new name. */
function swap(rename: string, a: string, b: string, spare = 'spare'): string {
  const step = (from: string, to: string): string => rename.replace('%', from).replace('%', to);
  return [step(a, spare), step(b, a), step(spare, b)].join('; ');
}

/** The statements that most kinds of objects in a schema have. `suffix` follows the name, as arguments do. */
const common = (kind: string, name: string, suffix = ''): string[] =>
  all(
    `ALTER ${kind} ${name}${suffix} {RENAME TO x|SET SCHEMA @other|OWNER TO @r|OWNER TO CURRENT_USER}`,
    `DROP ${kind} {${name}${suffix}|${name}${suffix} CASCADE|IF EXISTS x${suffix} CASCADE}`,
    `COMMENT ON ${kind} ${name}${suffix} IS {'text'|NULL}`,
  );

const grants = (privilege: string, grantee = '@r'): string[] =>
  all(`GRANT ${privilege} TO ${grantee}`, `REVOKE ${privilege} FROM ${grantee}`);

const COLUMNS = '(k int PRIMARY KEY, v int)';
const INSERT = 'INSERT INTO t (k, v) VALUES ($k, $k)';
const WRITES = all(INSERT, 'UPDATE t SET v = {$k|NULL} WHERE k = 1', 'DELETE FROM t WHERE k = 2 RETURNING *');
const returning = (name: string, value: string): string =>
  `FUNCTION ${name}(i int) RETURNS int IMMUTABLE LANGUAGE sql RETURN ${value}`;
const setting = (value: number): string =>
  `FUNCTION fire() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NEW.v := NEW.v + ${value}; RETURN NEW; END'`;
const BEFORE_WRITES = 'BEFORE INSERT OR UPDATE ON t FOR EACH ROW EXECUTE FUNCTION fire()';

export const SWAP_SCHEMAS = swap('ALTER SCHEMA % RENAME TO %', '@s', '@other', '@spare');

/** Statements that affect the objects of every subject. */
export const GENERAL_CHANGES = all(
  SWAP_SCHEMAS,
  'ALTER SCHEMA @s {RENAME TO @x|OWNER TO @r}',
  'DROP SCHEMA {@s|@other} CASCADE',
  `CREATE SCHEMA @front CREATE TABLE t ${COLUMNS}`,
  'GRANT ALL ON ALL {TABLES|SEQUENCES|ROUTINES} IN SCHEMA @s TO @r',
  'ALTER DEFAULT PRIVILEGES IN SCHEMA @s GRANT ALL ON {TABLES|SEQUENCES|ROUTINES|TYPES} TO @r',
  '{DROP OWNED BY @r|REASSIGN OWNED BY @r TO @q}',
  'DROP TABLE t CASCADE',
);

/** Returns the SQL that creates what all subjects share. It omits the objects that `usedBy` does not name. */
export function sharedSetup(usedBy: string): string[] {
  const roles = ['@r', '@q'].filter((role) => usedBy.includes(role));
  const schemas = usedBy.includes('@other') ? ['@s', '@other'] : ['@s'];
  return [
    ...roles.map((role) => `CREATE ROLE ${role} ROLE CURRENT_USER`),
    ...schemas.map((schema) => `CREATE SCHEMA ${schema} CREATE TABLE t ${COLUMNS}`),
    ...(roles.length > 0 ? [`GRANT ALL ON SCHEMA ${schemas.join(', ')} TO PUBLIC`] : []),
    ...schemas.map((schema) => `INSERT INTO ${schema}.t VALUES (1, 1), (2, 2)`),
  ];
}

export const SUBJECTS: readonly Subject[] = [
  {
    name: 'absent tables',
    setup: '',
    changes: all(
      `CREATE TABLE {|IF NOT EXISTS }x ${COLUMNS}; INSERT INTO x VALUES ($k)`,
      'CREATE TABLE IF NOT EXISTS {t|x} AS SELECT $k AS k',
      'CREATE TABLE {IF NOT EXISTS t (k int)|x (LIKE t INCLUDING ALL)}',
      'SELECT * INTO x FROM t',
      'DROP TABLE IF EXISTS {x|x, t|x CASCADE}',
      'ALTER TABLE IF EXISTS x {ADD w int|RENAME TO y}',
      'ALTER TABLE t RENAME TO x',
      'GRANT SELECT ON ALL TABLES IN SCHEMA @s TO @r',
    ),
    writes: WRITES,
  },
  {
    name: 'tables',
    setup: 'CREATE TABLE u (k int, v int); INSERT INTO u VALUES (1, 1), (1, 1)',
    changes: all(
      ...common('TABLE', 'u'),
      swap('ALTER TABLE % RENAME TO %', 't', 'u'),
      'ALTER TABLE u {SET (fillfactor = 50)|RESET (fillfactor)|SET LOGGED|SET TABLESPACE pg_default}',
      'ALTER TABLE t {REPLICA IDENTITY FULL|CLUSTER ON t_pkey|SET WITHOUT CLUSTER|SET ACCESS METHOD heap}',
      '{TRUNCATE|ANALYZE|VACUUM FULL} {t|u}',
      'CLUSTER t USING t_pkey',
    ),
    writes: all(INSERT, 'INSERT INTO u SELECT $k, v FROM t', 'UPDATE u SET v = $k', 'DELETE FROM u'),
  },
  {
    name: 'columns',
    setup: '',
    changes: all(
      'ALTER TABLE t ADD {x int DEFAULT $k|x int GENERATED ALWAYS AS (v * 2) STORED|id serial}',
      'ALTER TABLE t {ADD IF NOT EXISTS {v|x} text|DROP IF EXISTS {v|x}|RENAME v TO x}',
      'ALTER TABLE t ALTER v {TYPE text|TYPE int|TYPE bigint USING v + 1|SET DEFAULT $k|DROP DEFAULT}',
      'ALTER TABLE t ALTER v {SET NOT NULL|DROP NOT NULL|SET STATISTICS $k|DROP IDENTITY IF EXISTS}',
      swap('ALTER TABLE t RENAME % TO %', 'k', 'v'),
      `COMMENT ON COLUMN t.v IS 'text'`,
    ),
    writes: [...WRITES, 'INSERT INTO t VALUES ($k)', 'SELECT * FROM t WHERE k = 1 FOR UPDATE'],
  },
  {
    name: 'constraints',
    setup: 'CREATE TABLE u (k int); ALTER TABLE u ADD CONSTRAINT c FOREIGN KEY (k) REFERENCES t NOT VALID',
    changes: all(
      'ALTER TABLE t ADD {CHECK (v < 10)|CHECK (v < 10) NOT VALID|UNIQUE (v) DEFERRABLE|EXCLUDE (v WITH =)}',
      'ALTER TABLE u ADD {PRIMARY KEY (k)|CONSTRAINT x FOREIGN KEY (k) REFERENCES t ON DELETE CASCADE}',
      'ALTER TABLE u {VALIDATE CONSTRAINT c|DROP CONSTRAINT IF EXISTS {c|x}|RENAME CONSTRAINT c TO x}',
      'ALTER TABLE u {ALTER CONSTRAINT c INITIALLY DEFERRED|ADD CONSTRAINT t_v_check CHECK (k > 0)}',
      'ALTER TABLE t DROP CONSTRAINT t_pkey CASCADE',
      'TRUNCATE t CASCADE',
    ),
    writes: all(...WRITES, 'INSERT INTO u VALUES (2)', 'INSERT INTO t VALUES ($k, 1)'),
  },
  {
    name: 'indexes',
    setup: 'CREATE UNIQUE INDEX i ON t (v); CREATE STATISTICS st ON k, v FROM t',
    changes: all(
      'CREATE INDEX {|x |IF NOT EXISTS i |IF NOT EXISTS x |CONCURRENTLY x }ON t (v)',
      'DROP INDEX {i|IF EXISTS x|CONCURRENTLY i|CONCURRENTLY IF EXISTS x}',
      'ALTER INDEX {i RENAME TO x|i RENAME TO t_v_idx|t_pkey RENAME TO x|IF EXISTS x SET (fillfactor = 50)}',
      'REINDEX {TABLE t|INDEX CONCURRENTLY i}',
      'ALTER TABLE t ADD UNIQUE USING INDEX i',
      'CREATE STATISTICS IF NOT EXISTS {st|x} ON k, v FROM t',
      ...common('STATISTICS', 'st'),
    ),
    writes: [...WRITES, 'INSERT INTO t VALUES ($k, 1) ON CONFLICT DO NOTHING'],
  },
  {
    name: 'partitions',
    setup: `CREATE TABLE p ${COLUMNS} PARTITION BY RANGE (k);
      CREATE TABLE u PARTITION OF p FOR VALUES FROM (10) TO (100); INSERT INTO p VALUES (10, 0)`,
    changes: all(
      'CREATE TABLE IF NOT EXISTS x PARTITION OF p {DEFAULT|FOR VALUES FROM (100) TO (200)}',
      'ALTER TABLE p ATTACH PARTITION t {DEFAULT|FOR VALUES FROM (0) TO (10)}',
      'ALTER TABLE p {DETACH PARTITION u|DETACH PARTITION u CONCURRENTLY|ADD w int DEFAULT 1}',
      '{CREATE INDEX ON p (v)|TRUNCATE p|DROP TABLE {p|u}|ALTER TABLE {p|u} RENAME TO x}',
    ),
    writes: all('INSERT INTO {p|u|t} VALUES ($k, 0)', 'UPDATE p SET k = k + {1|100}', 'DELETE FROM p'),
  },
  {
    name: 'inheritance',
    setup: 'CREATE TABLE u () INHERITS (t); INSERT INTO u VALUES (1, 5); CREATE TABLE y (LIKE t)',
    changes: all(
      'CREATE TABLE x () INHERITS ({t|u}); INSERT INTO x VALUES (1, $k)',
      'ALTER TABLE {u NO INHERIT t|y INHERIT t|t ADD w int DEFAULT 1|ONLY t DROP v}',
      '{TRUNCATE t|DROP TABLE u}',
    ),
    writes: all(...WRITES, 'INSERT INTO {u|y} VALUES (1, $k)'),
  },
  {
    name: 'schemas',
    setup: 'CREATE SCHEMA @empty',
    changes: all(
      SWAP_SCHEMAS,
      'CREATE SCHEMA IF NOT EXISTS {@empty|@x|@front}',
      'DROP SCHEMA {@empty|IF EXISTS @x CASCADE}',
      'ALTER SCHEMA {@s|@other|@empty} RENAME TO {@x|@front}',
      '{CREATE TABLE {|@empty.}x (k int)|ALTER TABLE t SET SCHEMA @empty|CREATE TYPE @empty.x AS ENUM ()}',
      ...grants('ALL ON SCHEMA @s'),
    ),
    writes: [...WRITES, 'TRUNCATE t', 'SELECT * FROM t WHERE k = 1 FOR UPDATE'],
  },
  {
    name: 'enums',
    setup: `CREATE TYPE e AS ENUM ('a', 'b'); CREATE TABLE u (k int, one e DEFAULT 'a', many e[]);
      INSERT INTO u VALUES (1)`,
    changes: all(
      ...common('TYPE', 'e'),
      `ALTER TYPE e ADD VALUE {'x'|'y' BEFORE 'b'|IF NOT EXISTS 'a'|IF NOT EXISTS 'x'}`,
      `ALTER TYPE e RENAME VALUE {'a'|'b'} TO 'x'`,
      swap(`ALTER TYPE e RENAME VALUE '%' TO '%'`, 'a', 'b'),
      `{CREATE TYPE x AS ENUM ('a')|ALTER TABLE t ADD w e DEFAULT 'a'|CREATE INDEX ON u (k) WHERE one = 'b'}`,
    ),
    writes: all(`INSERT INTO u VALUES ($k{|, NULL, ARRAY['b'::e]})`, 'UPDATE u SET k = $k', 'DELETE FROM u'),
  },
  {
    name: 'domains',
    setup: 'CREATE DOMAIN d AS int CONSTRAINT c CHECK (VALUE > 0); ALTER TABLE t ALTER v TYPE d',
    changes: all(
      ...common('DOMAIN', 'd'),
      'ALTER DOMAIN d {SET DEFAULT $k|DROP DEFAULT|SET NOT NULL|DROP NOT NULL|VALIDATE CONSTRAINT c}',
      'ALTER DOMAIN d {ADD CONSTRAINT x CHECK (VALUE < 10){| NOT VALID}|DROP CONSTRAINT IF EXISTS {c|x}}',
      'CREATE {DOMAIN x AS d|TYPE x AS RANGE (subtype = d)|TABLE x AS SELECT $k::d}',
      'ALTER TABLE t ADD w d',
    ),
    writes: [...WRITES, 'INSERT INTO t VALUES ($k)'],
  },
  {
    name: 'composite types',
    setup: 'CREATE TYPE c AS (a int, b int); CREATE TABLE u (k int PRIMARY KEY, one c, whole t)',
    changes: all(
      ...common('TYPE', 'c'),
      'ALTER TYPE c {ADD ATTRIBUTE x int|DROP ATTRIBUTE IF EXISTS {a|x}|RENAME ATTRIBUTE a TO x} CASCADE',
      'ALTER TYPE c DROP ATTRIBUTE a, ADD ATTRIBUTE x int',
      'ALTER TABLE t {ADD x int|DROP v|DROP k, ADD x int}',
      'CREATE {TABLE x OF c|TYPE x AS (one c)}',
    ),
    writes: all(`INSERT INTO u (k, {one|whole}) VALUES ($k, {'(1,2)'|ROW(3, 4)})`),
  },
  {
    name: 'views',
    setup: 'CREATE VIEW w AS SELECT k, v FROM t',
    changes: all(
      ...common('VIEW', 'w'),
      'CREATE OR REPLACE VIEW {w|x} AS SELECT * FROM t WHERE k < 10{| WITH CHECK OPTION}',
      'ALTER VIEW {w ALTER v SET DEFAULT 7|IF EXISTS x SET (security_barrier)}',
      'CREATE OR REPLACE RULE x AS ON INSERT TO {t|w} DO INSTEAD NOTHING',
      '{DROP RULE IF EXISTS x ON {t|w}|ALTER TABLE t ADD x int}',
    ),
    writes: [INSERT, 'INSERT INTO w VALUES ($k)', 'UPDATE w SET v = $k'],
  },
  {
    name: 'materialized views',
    setup: 'CREATE MATERIALIZED VIEW m AS TABLE t; CREATE UNIQUE INDEX ON m (k)',
    changes: all(
      ...common('MATERIALIZED VIEW', 'm'),
      'REFRESH MATERIALIZED VIEW {m|CONCURRENTLY m|m WITH NO DATA}',
      'CREATE MATERIALIZED VIEW IF NOT EXISTS {m|x} AS TABLE t',
    ),
    writes: [...WRITES, 'INSERT INTO t SELECT $k, count(*) FROM m'],
  },
  {
    name: 'sequences',
    setup: `CREATE SEQUENCE n; ALTER TABLE t ADD id bigint; ALTER TABLE t ALTER id SET DEFAULT nextval('n')`,
    changes: all(
      ...common('SEQUENCE', 'n'),
      'CREATE SEQUENCE IF NOT EXISTS {n|x|x_id_seq}',
      'ALTER SEQUENCE {n RESTART|n AS int|n OWNED BY t.id|n OWNED BY NONE|IF EXISTS x CYCLE}',
      'CREATE TABLE x (id {serial|int GENERATED ALWAYS AS IDENTITY})',
      ...grants('USAGE ON SEQUENCE n'),
    ),
    writes: [INSERT],
  },
  {
    name: 'routines',
    setup: `CREATE ${returning('f', 'i + 1')}; ALTER TABLE t ADD CHECK (f(v) > 0), ALTER v SET DEFAULT f(1)`,
    changes: all(
      ...common('FUNCTION', 'f', '(int)'),
      `CREATE OR REPLACE ${returning('{f|x}', '{i + 2|10 - i}')}`,
      'ALTER FUNCTION f(int) {STRICT|SECURITY DEFINER|RESET ALL}',
      'CREATE FUNCTION f(smallint) RETURNS int RETURN 7',
      'CREATE OR REPLACE PROCEDURE x(i int) BEGIN ATOMIC DELETE FROM t; END',
      'CREATE AGGREGATE x(int) (sfunc = int4pl, stype = int, finalfunc = f)',
      '{DROP ROUTINE IF EXISTS x|CREATE VIEW x AS SELECT f(1::smallint)}',
      'ALTER TABLE t ADD w int {DEFAULT f(1)|GENERATED ALWAYS AS (f(k)) STORED}',
      ...grants('EXECUTE ON FUNCTION f(int)', 'PUBLIC'),
    ),
    writes: [...WRITES, 'INSERT INTO t VALUES ($k)'],
  },
  {
    name: 'triggers',
    setup: `CREATE ${setting(100)}; CREATE TRIGGER g ${BEFORE_WRITES}`,
    changes: all(
      `CREATE OR REPLACE {${setting(200)}|TRIGGER {g|x} ${BEFORE_WRITES}}`,
      'DROP {TRIGGER IF EXISTS {g|x} ON t|FUNCTION fire CASCADE}',
      'ALTER {TRIGGER g ON t RENAME TO x|TABLE t {DISABLE|ENABLE} TRIGGER USER|FUNCTION fire RENAME TO x}',
    ),
    writes: WRITES,
  },
  {
    name: 'policies',
    setup: 'CREATE POLICY p ON t USING (true); ALTER TABLE t ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY',
    changes: all(
      'CREATE POLICY x ON t AS RESTRICTIVE{| TO @r} USING (k = 1)',
      'ALTER POLICY p ON t {TO @r|USING (k = 2)|RENAME TO x}',
      'DROP POLICY IF EXISTS {p|x} ON t',
      'ALTER TABLE t {DISABLE|NO FORCE} ROW LEVEL SECURITY',
    ),
    writes: WRITES,
  },
  {
    name: 'privileges',
    setup: 'GRANT ALL ON t TO @r WITH GRANT OPTION',
    changes: all(
      ...grants('{ALL ON t|UPDATE (v) ON t|ALL ON ALL TABLES IN SCHEMA @s}', '{@r|@q}'),
      'SET LOCAL ROLE @r; {GRANT SELECT ON t TO @q|CREATE TABLE x (k int)}',
      'REVOKE {GRANT OPTION FOR ALL ON t FROM @r CASCADE|ALL ON SCHEMA @s FROM PUBLIC}',
      'ALTER DEFAULT PRIVILEGES FOR ROLE @r {GRANT ALL ON TABLES TO|REVOKE ALL ON TABLES FROM} @q',
      '{CREATE TABLE x (k int)|ALTER TABLE t {OWNER TO @q|RENAME TO x}|DROP OWNED BY {@r|@q}}',
    ),
    writes: all(`{|SET LOCAL ROLE @r; }${INSERT}`),
  },
  {
    name: 'roles',
    setup: 'GRANT @r TO @q; GRANT ALL ON t TO @r',
    changes: all(
      ...grants('@r', '@q'),
      '{GRANT @r TO @q WITH ADMIN OPTION|REVOKE ADMIN OPTION FOR @r FROM @q}',
      '{CREATE ROLE @x{| IN ROLE @r}|DROP ROLE IF EXISTS {@x|@q}}',
      `ALTER ROLE @q {RENAME TO @x|NOINHERIT|CONNECTION LIMIT $k|SET work_mem = '$kMB'|RESET ALL}`,
      swap('ALTER ROLE % RENAME TO %', '@r', '@q', '@spare'),
      `{COMMENT ON ROLE @q IS {'text'|NULL}|GRANT SELECT ON t TO @q|ALTER TABLE t OWNER TO @q}`,
    ),
    writes: all(`{|SET LOCAL ROLE @q; }${INSERT}`),
  },
  {
    name: 'names as values',
    setup: `CREATE TABLE y (); CREATE TYPE e AS ENUM (); CREATE ${returning('f', 'i')};
      CREATE TABLE u (a regclass, b regtype, c regprocedure, d regrole, e regnamespace)`,
    changes: all(
      'ALTER {TABLE y|TYPE e|FUNCTION f} {RENAME TO x|SET SCHEMA @other}',
      'ALTER {ROLE @r|SCHEMA @other} RENAME TO @x',
      swap('ALTER TABLE % RENAME TO %', 't', 'y'),
    ),
    writes: [`INSERT INTO u VALUES ('y', 'e', 'f(int)', '@r', '@s')`],
  },
  {
    name: 'text',
    setup: `CREATE COLLATION o FROM "C"; CREATE TEXT SEARCH CONFIGURATION c (COPY = simple);
      CREATE TABLE u (s text COLLATE o, words tsvector GENERATED ALWAYS AS (to_tsvector('c', s)) STORED)`,
    changes: all(
      ...common('COLLATION', 'o'),
      ...common('TEXT SEARCH CONFIGURATION', 'c'),
      'CREATE {COLLATION IF NOT EXISTS {o|x} FROM "C"|TEXT SEARCH CONFIGURATION x (COPY = c)}',
      'ALTER TEXT SEARCH CONFIGURATION c {ALTER MAPPING REPLACE simple WITH english_stem|DROP MAPPING FOR asciiword}',
      '{CREATE TEXT SEARCH DICTIONARY x (TEMPLATE = simple)|DROP TEXT SEARCH DICTIONARY IF EXISTS x}',
      `{CREATE CONVERSION x FOR 'LATIN1' TO 'UTF8' FROM iso8859_1_to_utf8|DROP CONVERSION IF EXISTS x}`,
    ),
    writes: [`INSERT INTO u VALUES ('tables')`],
  },
  {
    name: 'operators',
    needsSuperuser: true,
    setup: 'CREATE OPERATOR FAMILY o USING hash',
    changes: all(
      ...common('OPERATOR FAMILY', 'o', ' USING hash'),
      'CREATE OPERATOR === (function = int4eq, leftarg = int, rightarg = int)',
      'CREATE OPERATOR CLASS x FOR TYPE int USING hash{| FAMILY o} AS OPERATOR 1 =, FUNCTION 1 hashint4(int)',
      'CREATE CAST (t AS int) WITH INOUT',
      'DROP {OPERATOR IF EXISTS === (int, int)|OPERATOR CLASS IF EXISTS x USING hash|CAST IF EXISTS (t AS int)}',
    ),
    writes: [INSERT],
  },
  {
    name: 'foreign data',
    needsSuperuser: true,
    setup: 'CREATE FOREIGN DATA WRAPPER @w; CREATE SERVER @v FOREIGN DATA WRAPPER @w',
    changes: all(
      'CREATE SERVER IF NOT EXISTS {@v|@x} FOREIGN DATA WRAPPER @w',
      `ALTER {SERVER @v|FOREIGN DATA WRAPPER @w} {RENAME TO @x|OPTIONS (a '$k')}`,
      '{CREATE USER MAPPING IF NOT EXISTS|DROP USER MAPPING IF EXISTS} FOR PUBLIC SERVER @v',
      'CREATE FOREIGN TABLE IF NOT EXISTS x (k int) SERVER @v',
      'DROP {SERVER IF EXISTS {@v|@x}|FOREIGN TABLE IF EXISTS x} CASCADE',
    ),
    writes: [INSERT],
  },
  {
    name: 'publications',
    needsSuperuser: true,
    setup: 'CREATE PUBLICATION @p',
    changes: all(
      '{CREATE PUBLICATION @x FOR TABLE t|DROP PUBLICATION IF EXISTS {@p|@x}}',
      `ALTER PUBLICATION @p {{ADD|SET} {TABLE t|TABLES IN SCHEMA @s}|RENAME TO @x|SET (publish = 'insert')}`,
    ),
    writes: WRITES,
  },
  {
    name: 'extensions',
    needsSuperuser: true,
    setup: `DROP EXTENSION IF EXISTS tcn, tsm_system_rows CASCADE; CREATE EXTENSION tcn;
      CREATE FUNCTION fire() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN END'`,
    changes: all(
      '{CREATE EXTENSION IF NOT EXISTS|DROP EXTENSION IF EXISTS} {tcn|tsm_system_rows}',
      'ALTER EXTENSION tcn {UPDATE|SET SCHEMA @other|ADD TABLE t}',
      `CREATE EVENT TRIGGER @x ON ddl_command_start WHEN TAG IN ('CREATE LANGUAGE') EXECUTE FUNCTION fire()`,
      'DROP EVENT TRIGGER IF EXISTS @x',
    ),
    writes: [INSERT],
  },
];
