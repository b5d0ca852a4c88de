import type { Request } from './program.ts';

const trigger = (table: string, body: string, name = 'g'): string[] => [
  `CREATE FUNCTION ${name}() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN ${body}; RETURN NULL; END$$`,
  `CREATE CONSTRAINT TRIGGER ${name} AFTER INSERT ON ${table} INITIALLY DEFERRED
    FOR EACH ROW EXECUTE FUNCTION ${name}()`,
];
const block = (body: string): string => `DO $$BEGIN ${body}; END$$`;

const WRITE = 'UPDATE t SET v = v + 1';
const COPY_X = 'INSERT INTO log (what) SELECT i FROM x';
const CHILD_FIRST = 'INSERT INTO child VALUES (7); INSERT INTO t VALUES (7, 7)';
const TRUE_TEMPORARY = block('CREATE TEMP TABLE p (i int)');
const WRITER = `CREATE FUNCTION f() RETURNS int LANGUAGE plpgsql AS
  $$BEGIN ${WRITE}; RETURN 1; EXCEPTION WHEN others THEN RETURN 0; END$$`;

/** Regression cases: single-session programs that have revealed differences between one server and a cluster. */
export const CASES: Readonly<Record<string, readonly (string | Request)[]>> = {
  // The proxy's own transaction, which opens the temporary schema, ends between the Bind and the Execute.
  "a session's first BEGIN whose Execute comes late": ['BEGIN', WRITE, 'COMMIT'].map((stepwise) => ({ stepwise })),
  "a session's first schema statement whose Execute comes late": [
    { stepwise: 'CREATE TEMP TABLE x (i int) ON COMMIT DELETE ROWS' },
    'INSERT INTO x VALUES (1)',
    'TABLE x',
  ],
  'a deferred trigger that reads a table ON COMMIT DELETE ROWS': [
    ...trigger('t', COPY_X),
    'CREATE TEMP TABLE x (i int) ON COMMIT DELETE ROWS',
    'BEGIN; INSERT INTO x VALUES (1); INSERT INTO t VALUES (7, 7); COMMIT',
    'TABLE x',
  ],
  'a deferred key of a table ON COMMIT DROP': [
    'BEGIN; CREATE TEMP TABLE p (i int PRIMARY KEY, up int REFERENCES p INITIALLY DEFERRED) ON COMMIT DROP',
    'INSERT INTO p VALUES (1, 2); INSERT INTO p VALUES (2, 1); COMMIT',
    'TABLE p',
  ],
  ...Object.fromEntries(
    ['DROP', 'DELETE ROWS'].flatMap((action) =>
      Object.entries({
        'a cursor': 'DECLARE c CURSOR FOR TABLE x; COMMIT',
        'a cursor and a write': `DECLARE c CURSOR FOR TABLE x; ${COPY_X}; COMMIT`,
        'a cursor WITH HOLD': 'DECLARE c CURSOR WITH HOLD FOR TABLE x; COMMIT; FETCH c',
        "a function's cursor": 'DO $$DECLARE c refcursor; BEGIN OPEN c FOR TABLE x; END$$; COMMIT AND CHAIN',
        'a cursor in an unprepared write': `${TRUE_TEMPORARY}; DECLARE c CURSOR FOR TABLE x; ${COPY_X}; COMMIT`,
        'SET TRANSACTION READ ONLY': `${COPY_X}; SET TRANSACTION READ ONLY; COMMIT`,
      }).map(([name, end]): [string, string[]] => [
        `ON COMMIT ${action} beside ${name}`,
        [`BEGIN; CREATE TEMP TABLE x ON COMMIT ${action} AS SELECT 1 AS i`, end, 'TABLE x', 'ROLLBACK'],
      ]),
    ),
  ),
  'ON COMMIT DELETE ROWS in a READ ONLY transaction': [
    'CREATE TEMP TABLE x (i int) ON COMMIT DELETE ROWS',
    'BEGIN; INSERT INTO x VALUES (1); ROLLBACK',
    'BEGIN READ ONLY; TABLE x; COMMIT',
    'BEGIN READ ONLY; INSERT INTO x VALUES (1); COMMIT',
    'TABLE x',
  ],
  'a deferred trigger of a temporary table behind a savepoint': [
    'CREATE TEMP TABLE x (i int)',
    ...trigger('x', WRITE),
    'BEGIN; SAVEPOINT s; INSERT INTO x VALUES (1); COMMIT',
  ],
  'a deferred trigger that creates a temporary table': [
    ...trigger('t', 'CREATE TEMP TABLE seen (i int) ON COMMIT DROP'),
    'INSERT INTO t VALUES (7, 7)',
  ],
  'COMMIT AND CHAIN after temporary tables': ['BEGIN; CREATE TEMP TABLE x (i int); COMMIT AND CHAIN', WRITE, 'COMMIT'],
  'a cursor WITH HOLD beside a large object': [
    'BEGIN; CREATE TEMP TABLE x (i int); DECLARE c CURSOR WITH HOLD FOR TABLE x; SELECT lo_unlink(700000); COMMIT',
    'FETCH c',
  ],
  'a cursor WITH HOLD in an implicit write': [`${WRITE}; DECLARE c CURSOR WITH HOLD FOR SELECT 1`, 'FETCH c'],
  'a temporary view that a function has made': [
    WRITER,
    block('CREATE TEMP VIEW w AS SELECT f()'),
    // The proxy reads the new schema meanwhile.
    'SELECT FROM pg_sleep(0.5)',
    'TABLE w',
  ],
  'RESET ALL before ON COMMIT DELETE ROWS': [
    'BEGIN; CREATE TEMP TABLE x (i int) ON COMMIT DELETE ROWS; RESET ALL; COMMIT',
    `BEGIN; INSERT INTO x VALUES (1); ${COPY_X}; COMMIT`,
    `BEGIN; INSERT INTO x VALUES (2); ${COPY_X}; COMMIT`,
  ],
  'RESET ALL after NOTIFY and LISTEN': [
    'CREATE TEMP TABLE x (i int)',
    `BEGIN; INSERT INTO x VALUES (1); NOTIFY c, 'n'; LISTEN d; RESET ALL; COMMIT`,
    'SELECT pg_listening_channels()',
  ],
  'RESET ALL in a function after LISTEN': [`LISTEN d; ${block('RESET ALL')}`, 'SELECT pg_listening_channels()'],
  "a function's cursor WITH HOLD that writes": [WRITER, block(`EXECUTE 'DECLARE c CURSOR WITH HOLD FOR SELECT f()'`)],
  'RESET ALL in a procedure that commits': [block(`RESET ALL; COMMIT; ${WRITE}`)],
  "a function's temporary table in a subtransaction that is rolled back": [
    `BEGIN; SAVEPOINT s; ${block('CREATE TEMP TABLE x (i int)')}; ROLLBACK TO s; ${WRITE}; COMMIT`,
    block('CREATE TEMP TABLE p (i int PRIMARY KEY); INSERT INTO p VALUES (1)'),
    'RESET ALL',
    block(`BEGIN INSERT INTO p VALUES (1); EXCEPTION WHEN unique_violation THEN END; ${WRITE}`),
  ],
  'a temporary table that a function finds to exist': [
    'CREATE TEMP TABLE x (i int)',
    block(`CREATE TEMP TABLE IF NOT EXISTS x (i int); ${WRITE}`),
  ],
  'the first temporary table in a pipeline': [{ pipeline: ['SET app.a = 1', 'CREATE TEMP TABLE x (i int)', WRITE] }],
  'the first temporary table under a read-only default': [
    'SET default_transaction_read_only = on',
    'BEGIN READ WRITE; CREATE TEMP TABLE x (i int) ON COMMIT DELETE ROWS; INSERT INTO x VALUES (1); COMMIT',
    'TABLE x',
  ],
  'GRANT and LIKE on a temporary table that hides a permanent one': [
    block('CREATE TEMP TABLE x (i int PRIMARY KEY); GRANT SELECT ON x TO PUBLIC'),
    block('CREATE TABLE y (LIKE x INCLUDING INDEXES)'),
  ],
  'GRANT on a temporary table that a trigger has made': [
    ...trigger('t', 'CREATE TEMP TABLE x (i int)'),
    'INSERT INTO t VALUES (7, 7)',
    'GRANT SELECT ON x TO PUBLIC',
  ],
  'GRANT on a temporary table that a function has just made': [
    `${block('CREATE TEMP TABLE x (i int) ON COMMIT DROP')}; GRANT SELECT ON x TO PUBLIC`,
  ],
  'temporary routines': [
    `CREATE FUNCTION pg_temp.f(int) RETURNS int LANGUAGE sql AS 'SELECT $1 + 1'`,
    'CREATE TABLE y AS SELECT pg_temp.f(k) FROM t',
    `CREATE PROCEDURE pg_temp.p() LANGUAGE plpgsql AS $$BEGIN ${WRITE}; COMMIT; END$$`,
    'CALL pg_temp.p()',
  ],
  'a search path that begins with pg_temp': ['SET search_path = pg_temp, public', 'CREATE TABLE y (i int)', 'TABLE y'],
  'a WITH query with the name of a temporary table': [
    'CREATE TEMP TABLE p (i int)',
    'CREATE VIEW w AS WITH p AS (SELECT 1) TABLE p',
  ],
  'a procedure that commits under a session lock': [
    `CREATE PROCEDURE p() LANGUAGE plpgsql AS
      $$BEGIN PERFORM pg_advisory_lock(1); ${WRITE}; COMMIT; ${WRITE}; PERFORM pg_advisory_unlock(1); END$$`,
    'SELECT FROM pg_sleep(0.5)',
    'CALL p()',
    `SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND pid = pg_backend_pid()`,
  ],
  'an advisory lock that a temporary view takes in a block': [
    `CREATE FUNCTION f() RETURNS boolean LANGUAGE sql AS 'SELECT pg_try_advisory_xact_lock(1)'`,
    'CREATE TEMP VIEW w AS SELECT f()',
    'SELECT FROM pg_sleep(0.5)',
    ...['BEGIN', 'TABLE w', 'COMMIT'],
  ],
  'an advisory lock that a prepared read takes after its function was replaced': [
    `CREATE FUNCTION f() RETURNS boolean STABLE LANGUAGE plpgsql AS 'BEGIN RETURN true; END'`,
    'SELECT FROM pg_sleep(0.5)',
    { parse: 'SELECT f()', name: 's' },
    `CREATE OR REPLACE FUNCTION f() RETURNS boolean LANGUAGE plpgsql AS 'BEGIN RETURN pg_try_advisory_lock(1); END'`,
    'SELECT FROM pg_sleep(0.5)',
    ...['BEGIN', { execute: 's' }, 'COMMIT'],
  ],
  'jobs behind statements that concern only the session': [
    'DISCARD SEQUENCES',
    'CLOSE ALL',
    'DEALLOCATE ALL',
    'DISCARD ALL',
  ].map((first) => ({
    pipeline: [first, 'CREATE INDEX CONCURRENTLY ON t (v)'],
  })),
  'a job behind a cursor WITH HOLD in a pipeline': [
    { pipeline: ['DECLARE c CURSOR WITH HOLD FOR SELECT 1', 'CREATE INDEX CONCURRENTLY ON x (i)'] },
    'FETCH c',
  ],
  'deferred triggers on a permanent and on a temporary table, of which one makes a temporary table': [
    ...trigger('t', 'PERFORM 1'),
    `CREATE FUNCTION makes() RETURNS trigger LANGUAGE plpgsql AS
      $$BEGIN CREATE TEMP TABLE y (i int); ${WRITE}; RETURN NULL; END$$`,
    'CREATE TEMP TABLE e (i int)',
    'CREATE CONSTRAINT TRIGGER g AFTER INSERT ON e INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION makes()',
    'SELECT FROM pg_sleep(0.5)',
    'INSERT INTO e VALUES (1)',
  ],
  'statements that follow a job in its pipeline': [
    { pipeline: ['CREATE INDEX CONCURRENTLY ON t (v)', 'CREATE INDEX CONCURRENTLY ON x (i)'] },
    { pipeline: ['VACUUM FULL t', WRITE] },
    'CREATE TEMP TABLE x (i int)',
    { pipeline: ['CREATE INDEX CONCURRENTLY ON x (i)', 'CREATE INDEX CONCURRENTLY ON t (v)'] },
  ],
  'a deferred trigger and a cursor WITH HOLD that writes': [
    WRITER,
    ...trigger('x', 'INSERT INTO log (what) SELECT sum(v) FROM t'),
    'INSERT INTO x VALUES (1); DECLARE c CURSOR WITH HOLD FOR SELECT f()',
  ],
  'a statement that fails behind a procedure that commits': [
    `CREATE PROCEDURE p() LANGUAGE plpgsql AS $$BEGIN COMMIT; ${WRITE}; END$$`,
    { pipeline: ['CALL p()', 'SELECT 1 / 0'] },
  ],
  'the first cursor WITH HOLD in a pipeline': [
    { pipeline: [WRITE, 'DECLARE c CURSOR WITH HOLD FOR SELECT 1', 'SELECT pg_try_advisory_lock(1) FROM t'] },
  ],
  'a schema statement in a function, beside a temporary view, before PREPARE TRANSACTION': [
    'CREATE TEMP VIEW w AS SELECT 1',
    `BEGIN; ${block('CREATE TABLE y AS TABLE t; CREATE INDEX ON y (v)')}; PREPARE TRANSACTION 'p'`,
    `COMMIT PREPARED 'p'`,
  ],
  'dropped tables before PREPARE TRANSACTION': [
    'CREATE TEMP TABLE a (i int); CREATE TEMP TABLE b (i int); CREATE TEMP VIEW w AS SELECT 1',
    ...['DROP TABLE a', 'DROP VIEW w', block('DROP TABLE b'), 'DISCARD TEMP', 'DROP TABLE x'].map(
      (drop) => `BEGIN; ${drop}; PREPARE TRANSACTION 'p'`,
    ),
    `COMMIT PREPARED 'p'`,
  ],
  'setval() under a snapshot that is older than the block': [
    'BEGIN ISOLATION LEVEL REPEATABLE READ; TABLE t',
    `INSERT INTO log VALUES ('first')`,
    `SELECT setval('log_id_seq', 1000000)`,
    'COMMIT',
  ],
  'a deferred key that fails at the end of a procedure that commits': [
    `CREATE PROCEDURE p(OUT n int) LANGUAGE plpgsql AS $$BEGIN COMMIT; INSERT INTO child VALUES (7); n := 1; END$$`,
    { pipeline: ['CALL p(NULL)'] },
    'CALL p(NULL)',
  ],
  'a deferred trigger that relies on a deferred key, in an unprepared transaction': [
    ...trigger('x', CHILD_FIRST),
    `${TRUE_TEMPORARY}; INSERT INTO x VALUES (1)`,
  ],
  'a deferred trigger that relies on a deferred key, and takes an advisory lock': [
    ...trigger('x', `PERFORM pg_advisory_xact_lock(1); ${CHILD_FIRST}`),
    'INSERT INTO x VALUES (1)',
  ],
  'a deferred trigger that relies on a deferred key, before a refused PREPARE TRANSACTION': [
    ...trigger('x', CHILD_FIRST),
    `BEGIN; NOTIFY c; INSERT INTO x VALUES (1); PREPARE TRANSACTION 'p'`,
  ],
  'a deferred trigger that another one causes, in an unprepared transaction': [
    ...trigger('x', `INSERT INTO log VALUES ('first'); ${WRITE}`),
    ...trigger('log', `UPDATE t SET v = v * 10; ${CHILD_FIRST}`, 'h'),
    `${TRUE_TEMPORARY}; INSERT INTO x VALUES (1)`,
  ],
  'a deferred key that a deferred trigger satisfies too late or in time, in an unprepared transaction': [
    ...trigger('x', 'INSERT INTO t VALUES (7, 7)'),
    `${TRUE_TEMPORARY}; INSERT INTO child VALUES (7); INSERT INTO x VALUES (1)`,
    `${TRUE_TEMPORARY}; INSERT INTO x VALUES (1); INSERT INTO child VALUES (7)`,
  ],
  'DISCARD TEMP of a new table with an ON COMMIT clause': [
    'BEGIN; CREATE TEMP TABLE x (i int) ON COMMIT DELETE ROWS; DISCARD TEMP; COMMIT',
    `BEGIN; CREATE TEMP TABLE x (i int) ON COMMIT DROP; ${block('DISCARD TEMP')}; ${WRITE}; COMMIT`,
  ],
  'a temporary view after the removal of a large object': [
    'BEGIN; SELECT lo_unlink(700000); CREATE TEMP VIEW w AS SELECT 1; COMMIT',
  ],
  'DISCARD TEMP before PREPARE TRANSACTION': [`BEGIN; DISCARD TEMP; PREPARE TRANSACTION 'p'`, `COMMIT PREPARED 'p'`],
  'a deferred trigger that notifies in PREPARE TRANSACTION': [
    ...trigger('t', `PERFORM pg_notify('c', 'n')`),
    `BEGIN; INSERT INTO t VALUES (7, 7); PREPARE TRANSACTION 'p'`,
  ],
};
