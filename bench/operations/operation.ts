/** The connection on which an operation runs. */
export interface Session {
  query(sql: string, values?: readonly unknown[]): Promise<readonly Record<string, unknown>[]>;
  /** For operations that open connections of their own. */
  readonly uri: string;
}

/** An ordinary task of one client. It begins in an empty schema, `SCHEMA`. */
export interface Operation {
  readonly name: string;
  /** Statements that are not timed. */
  readonly setUp?: string;
  run(session: Session): Promise<unknown>;
}

export const SCHEMA = 'operations';

type Step = string | ((round: number) => string);

/** Returns the work of running the statements one after another, `rounds` times. */
export const repeat =
  (rounds: number, ...steps: readonly Step[]) =>
  async (session: Session): Promise<void> => {
    for (let round = 0; round < rounds; round++)
      for (const step of steps) await session.query(typeof step === 'string' ? step : step(round));
  };

export const once = (sql: string): Operation['run'] => repeat(1, sql);

export const inBlock =
  (work: Operation['run']) =>
  async (session: Session): Promise<void> => {
    await session.query('BEGIN');
    await work(session);
    await session.query('COMMIT');
  };

export const list = (length: number, item: (at: number) => string | number, separator = ', '): string =>
  Array.from({ length }, (_, at) => item(at)).join(separator);

export const count = (number: number): string => number.toLocaleString('en-US');

/** Creates the table `t`. */
export const rows = (number: number): string => `CREATE TABLE t (id int PRIMARY KEY, n int, v text);
  INSERT INTO t SELECT i, 0, md5(i::text) FROM generate_series(1, ${number}) i; ANALYZE t`;

/** Creates the tables `t0`, `t1` and so on. */
export const tables = (number: number): string =>
  list(number, (at) => `CREATE TABLE t${at} (id serial PRIMARY KEY, v text UNIQUE)`, ';');
