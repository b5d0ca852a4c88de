/** The schema and the transactions of commit-reads.test.ts. */

export const SCHEMA = `
CREATE TABLE plain (id int PRIMARY KEY, n int, body text);
ALTER TABLE plain ALTER body SET STORAGE EXTERNAL;
CREATE TABLE child (id int PRIMARY KEY, parent int REFERENCES plain ON DELETE CASCADE);
CREATE INDEX ON child (parent);
CREATE TABLE keyless (id int, n int);
CREATE INDEX ON keyless (id);
CREATE TABLE numbered (id serial PRIMARY KEY);
CREATE TABLE renumbered (id int PRIMARY KEY, n int GENERATED ALWAYS AS IDENTITY);
CREATE TABLE emptied (id int PRIMARY KEY);
CREATE TABLE parted (id int, side int DEFAULT 0, PRIMARY KEY (id, side)) PARTITION BY LIST (side);
CREATE TABLE parted_0 PARTITION OF parted FOR VALUES IN (0) PARTITION BY LIST (id);
CREATE TABLE parted_0_all PARTITION OF parted_0 DEFAULT;
CREATE TABLE parted_1 PARTITION OF parted FOR VALUES IN (1);
CREATE FUNCTION bump() RETURNS void LANGUAGE sql AS 'UPDATE plain SET n = n + 1 WHERE id = 1';
CREATE PROCEDURE bump_twice() LANGUAGE plpgsql AS 'BEGIN PERFORM bump(); COMMIT; PERFORM bump(); END'`;

/** Objects whose existence makes every commit in their database use the full probe. */
export const SCHEMA_WITH_CODE = `
CREATE TABLE plain (id int PRIMARY KEY, n int, body text);
CREATE FUNCTION twice(n int) RETURNS int LANGUAGE plpgsql IMMUTABLE AS 'BEGIN RETURN 2 * n; END';
CREATE DOMAIN positive AS int CHECK (VALUE > 0);
CREATE TABLE computed (id positive PRIMARY KEY CHECK (twice(id) > 0), n int GENERATED ALWAYS AS (twice(id)) STORED);
CREATE TABLE audited (id int PRIMARY KEY, n int UNIQUE DEFERRABLE INITIALLY DEFERRED);
CREATE FUNCTION audit() RETURNS trigger LANGUAGE plpgsql AS
  'BEGIN UPDATE plain SET n = n + 1 WHERE id = 1; RETURN NULL; END';
CREATE CONSTRAINT TRIGGER audit AFTER INSERT ON audited INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION audit();
CREATE TABLE queued (id int PRIMARY KEY);
CREATE FUNCTION enqueue() RETURNS trigger LANGUAGE plpgsql AS
  'BEGIN PERFORM pg_advisory_xact_lock(2); RETURN NULL; END';
CREATE CONSTRAINT TRIGGER enqueue AFTER INSERT ON queued INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION enqueue()`;

/** A name and statements. `#` stands for a number that is new in each run. */
type Case = readonly [name: string, ...statements: string[]];

const UPDATE = 'UPDATE plain SET n = n + 1 WHERE id = 1';
const block = (...statements: string[]): string[] => ['BEGIN', ...statements, 'COMMIT'];
/** Only a transaction of more than 200 ms is checked for long rows. */
const SLOW = 'SELECT pg_sleep(0.21)';
/**
 * The cases let PostgreSQL assign the OID of a large object. COMMIT searches for a chosen OID from the end of the
 * catalog (docs/reference/known-problems.md), and so reads all of it if pruning has made room in an early block.
 */
const keepObject = (call: string): string => `SELECT set_config('test.object', ${call}::text, false)`;
const KEPT_OBJECT = `current_setting('test.object')::oid`;

/** The cases that change a catalog come last, because they discard the cached plans of other sessions. */
export const CASES: readonly Case[] = [
  ['UPDATE by key', UPDATE],
  ['INSERT and DELETE', 'INSERT INTO plain VALUES (#)', 'DELETE FROM plain WHERE id = #'],
  ['UPDATE of many rows', 'UPDATE plain SET n = n + 1 WHERE id BETWEEN 1 AND 50'],
  ['a table without a key', 'INSERT INTO keyless VALUES (#)', 'UPDATE keyless SET n = 1 WHERE id = #'],
  ['a function that writes', 'SELECT bump()'],
  ['a block that writes nothing', ...block('DO $$ BEGIN END $$')],
  ['a foreign key', 'INSERT INTO child VALUES (#, 1)', 'UPDATE child SET parent = 2 WHERE id = #'],
  ['a move between partitions', 'INSERT INTO parted VALUES (#, 0)', 'UPDATE parted SET side = 1 WHERE id = #'],
  ['a slow transaction', ...block(UPDATE, SLOW)],
  ['a large value', ...block(`INSERT INTO plain VALUES (#, 0, repeat('x', 2100000))`, SLOW)],
  ['REPEATABLE READ', 'BEGIN ISOLATION LEVEL REPEATABLE READ', UPDATE, 'COMMIT'],
  ['SERIALIZABLE', 'BEGIN ISOLATION LEVEL SERIALIZABLE', UPDATE, 'COMMIT'],
  ['two-phase commit', 'BEGIN', UPDATE, `PREPARE TRANSACTION '#'`, `COMMIT PREPARED '#'`],
  ['a new large object', `SELECT lo_from_bytea(0, 'new')`],
  [
    'a large object in pieces',
    ...block(keepObject('lo_create(0)'), `SELECT lo_put(${KEPT_OBJECT}, n, 'x') FROM generate_series(0, 3) n`),
  ],
  [
    'a replaced large object',
    keepObject(`lo_from_bytea(0, 'old')`),
    `SELECT lo_unlink(${KEPT_OBJECT}), lo_from_bytea(0, 'new')`,
  ],
  ['FOR UPDATE', ...block('SELECT FROM plain WHERE id IN (1, 2) FOR UPDATE', UPDATE)],
  ['an advisory lock', ...block('SELECT pg_advisory_xact_lock(1)', UPDATE)],
  ['NOTIFY', ...block(UPDATE, 'NOTIFY changed')],
  ['a savepoint', ...block('SAVEPOINT s', UPDATE, 'ROLLBACK TO s', UPDATE)],
  ['a serial key', 'INSERT INTO numbered DEFAULT VALUES'],
  ['UPDATE of an identity column', 'UPDATE renumbered SET n = DEFAULT WHERE id = 1'],
  // The proxy sends these calls in the full probe while it reloads the schema.
  [
    'the probe during a schema change',
    ...block(
      UPDATE,
      `SELECT multimaster.tell_session(NULL, NULL, '{}'), multimaster.expect_own_kind(), multimaster.look_last(false)`,
    ),
  ],
  ['a procedure that commits', 'CALL bump_twice()'],
  ['a cursor WITH HOLD', ...block(UPDATE, 'DECLARE kept CURSOR WITH HOLD FOR SELECT 1'), 'CLOSE kept'],
  ['a temporary table', ...block('CREATE TEMP TABLE t (n int) ON COMMIT DROP', 'INSERT INTO t VALUES (1)', UPDATE)],
  ['TRUNCATE', 'TRUNCATE emptied CASCADE'],
];

/** The cases after which every node refreshes its schema model. They run after CASES. */
export const SCHEMA_CHANGES: readonly Case[] = [
  ['CREATE TABLE', 'CREATE TABLE created_# (id int PRIMARY KEY)'],
  ['ADD COLUMN', 'ALTER TABLE emptied ADD column_# int', 'INSERT INTO child VALUES (#, 1)'],
  ['CREATE INDEX', 'CREATE INDEX ON emptied (id)'],
  ['DROP TABLE', 'CREATE TABLE dropped ()', 'DROP TABLE dropped'],
  [
    'a schema with tables',
    ...block(
      'CREATE SCHEMA tenant_#',
      'CREATE TABLE tenant_#.a (id serial PRIMARY KEY, name text UNIQUE, at timestamptz DEFAULT now())',
      'CREATE TABLE tenant_#.b (id int REFERENCES tenant_#.a)',
    ),
  ],
  [
    'new partitions',
    'CREATE TABLE list_# (id int PRIMARY KEY) PARTITION BY LIST (id)',
    'CREATE TABLE first_# PARTITION OF list_# FOR VALUES IN (1)',
    'DO $$ BEGIN CREATE TABLE second_# PARTITION OF list_# FOR VALUES IN (2); END $$',
    'ALTER TABLE list_# DETACH PARTITION first_#',
    'ALTER TABLE list_# ATTACH PARTITION first_# DEFAULT',
  ],
  ['DROP INDEX', 'CREATE INDEX dropped ON plain (n)', 'DROP INDEX dropped'],
  ['ALTER COLUMN', 'CREATE TABLE retyped_# (n int)', 'ALTER TABLE retyped_# ALTER n TYPE bigint'],
  ['a composite type and a domain', 'CREATE TYPE pair_# AS (n int)', 'CREATE DOMAIN domain_# int CHECK (VALUE > 0)'],
  [
    'a type and its table',
    ...block('CREATE TYPE state_# AS ENUM ()', 'CREATE TABLE typed_# (id serial PRIMARY KEY, s state_#, body text)'),
  ],
  ['GRANT', 'GRANT SELECT ON emptied TO PUBLIC'],
  [
    'a type, a function and a view',
    'CREATE TYPE type_# AS ENUM ()',
    'CREATE FUNCTION function_#() RETURNS int IMMUTABLE RETURN 1',
    'CREATE VIEW view_# AS SELECT 1',
  ],
];

export const CASES_WITH_CODE: readonly Case[] = [
  ['UPDATE by key', UPDATE],
  ['a domain, a check and a generated column', 'INSERT INTO computed VALUES (#)'],
  ['a deferred trigger and key', 'INSERT INTO audited VALUES (#, #)'],
  ['a deferred trigger that takes an advisory lock', 'INSERT INTO queued VALUES (#)'],
];
