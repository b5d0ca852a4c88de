/** The owner of the old objects. */
export const OLD_OWNER = 'founder';
export const OLD_TABLES = 16;
export const OLD_LARGE_OBJECT = 600_000;

/** The objects that are created before a lived-in server is aged. Each line is a statement. */
export const OLD_OBJECTS = [
  `CREATE ROLE ${OLD_OWNER}`,
  `CREATE SCHEMA archive AUTHORIZATION ${OLD_OWNER}`,
  `SET ROLE ${OLD_OWNER}`,
  `CREATE TYPE archive.state AS ENUM ('open', 'closed')`,
  ...Array.from({ length: OLD_TABLES }, (_, n) => [
    `CREATE TABLE archive.t${n} (k serial PRIMARY KEY, v int CHECK (v >= 0), state archive.state DEFAULT 'open')`,
    `INSERT INTO archive.t${n} (v) SELECT generate_series(1, 5)`,
  ]).flat(),
  `SELECT lo_from_bytea(${OLD_LARGE_OBJECT}, repeat('old', 3000)::bytea)`,
  'RESET ROLE',
].join(';\n');
