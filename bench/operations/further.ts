import { count, inBlock, list, once, repeat, rows, tables, type Operation } from './operation.ts';

/** Twenty operations that are not part of the reported mean. They show whether a gain is general. */
export function further(size: number): Operation[] {
  const setUp = rows(1000);
  const many = 100_000 * size;
  return [
    { name: '200 reads by key', setUp, run: repeat(200, (i) => `SELECT * FROM t WHERE id = ${i}`) },
    {
      name: '200 blocks with two reads',
      setUp,
      run: repeat(200, 'BEGIN', 'SELECT * FROM t WHERE id = 7', 'SELECT * FROM t WHERE id = 8', 'COMMIT'),
    },
    {
      name: '200 reads of a view with a setting',
      setUp: `${setUp}; CREATE VIEW mine AS SELECT * FROM t WHERE id = current_setting('app.id')::int; SET app.id = 7`,
      run: repeat(200, 'TABLE mine'),
    },
    { name: '200 SETs and RESETs', run: repeat(200, `SET work_mem = '8MB'`, 'RESET work_mem') },
    {
      name: '100 prepared statements, run once',
      setUp,
      run: repeat(100, 'PREPARE p (int) AS SELECT v FROM t WHERE id = $1', 'EXECUTE p (7)', 'DEALLOCATE p'),
    },
    {
      name: '50 cursors WITH HOLD, read and closed',
      setUp,
      run: repeat(50, 'DECLARE c CURSOR WITH HOLD FOR TABLE t', 'FETCH 100 c', 'CLOSE c'),
    },
    { name: '100 EXPLAINs', setUp, run: repeat(100, 'EXPLAIN UPDATE t SET n = 1 WHERE id = 7') },
    {
      name: '100 INSERTs with an audit trigger',
      setUp: `${rows(0)}; CREATE TABLE log (id bigserial PRIMARY KEY, entry jsonb);
        CREATE FUNCTION audit() RETURNS trigger LANGUAGE plpgsql
          AS 'BEGIN INSERT INTO log (entry) VALUES (to_jsonb(NEW)); RETURN NULL; END';
        CREATE TRIGGER audit AFTER INSERT ON t FOR EACH ROW EXECUTE FUNCTION audit()`,
      run: repeat(100, (i) => `INSERT INTO t VALUES (${i})`),
    },
    {
      name: '100 INSERTs that meet a duplicate and do nothing',
      setUp,
      run: repeat(100, 'INSERT INTO t VALUES (7) ON CONFLICT DO NOTHING'),
    },
    {
      name: '100 MERGEs of one row',
      setUp,
      run: repeat(
        100,
        (i) => `MERGE INTO t USING (VALUES (${950 + i})) s (id) ON t.id = s.id
          WHEN MATCHED THEN UPDATE SET n = 1 WHEN NOT MATCHED THEN INSERT VALUES (s.id)`,
      ),
    },
    {
      name: '100 DO blocks with an UPDATE',
      setUp,
      run: repeat(100, (i) => `DO 'BEGIN UPDATE t SET n = 1 WHERE id = ${i + 1}; END'`),
    },
    {
      name: '100 blocks with LOCK TABLE',
      setUp,
      run: repeat(100, 'BEGIN', 'LOCK t IN EXCLUSIVE MODE', 'UPDATE t SET n = n + 1 WHERE id = 7', 'COMMIT'),
    },
    {
      name: '50 blocks with a table ON COMMIT DROP',
      setUp,
      run: repeat(
        50,
        'BEGIN',
        'CREATE TEMP TABLE x ON COMMIT DROP AS SELECT id FROM t WHERE id < 10',
        'UPDATE t SET n = n + 1 FROM x WHERE x.id = t.id',
        'COMMIT',
      ),
    },
    { name: '50 LISTENs and UNLISTENs', run: repeat(50, 'LISTEN c', 'UNLISTEN c') },
    { name: '50 DROPs that find nothing', run: repeat(50, 'DROP TABLE IF EXISTS absent') },
    {
      name: '20 views created and dropped',
      setUp,
      run: repeat(20, 'CREATE VIEW v AS SELECT id FROM t', 'DROP VIEW v'),
    },
    {
      name: `${20 * size} indexes in one block`,
      setUp: tables(20 * size),
      run: inBlock(repeat(20 * size, (i) => `CREATE INDEX ON t${i} (lower(v))`)),
    },
    {
      name: '20 values added to an enum type',
      setUp: `CREATE TYPE e AS ENUM (${list(5, (at) => `'old ${at}'`)})`,
      run: repeat(20, (i) => `ALTER TYPE e ADD VALUE 'new ${i}'`),
    },
    { name: `VACUUM ANALYZE of ${count(many)} rows`, setUp: rows(many), run: once('VACUUM ANALYZE t') },
    {
      name: `a foreign key added to ${count(many)} rows`,
      setUp: `${rows(many)}; CREATE TABLE c AS SELECT id FROM t`,
      run: once('ALTER TABLE c ADD FOREIGN KEY (id) REFERENCES t'),
    },
  ];
}
