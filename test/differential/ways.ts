import type { Request } from './program.ts';

/** A way to run an action's statements indirectly, such as through a function or a trigger. */
export interface Caller {
  readonly name: string;
  /** `body` is a PL/pgSQL block without its END. */
  readonly make: (n: number, body: string) => Call;
}

export interface Call {
  /** Requests that come before the transaction, from any session. */
  readonly define?: readonly string[];
  /** Setup requests that the calling session itself must send. */
  readonly own?: readonly Request[];
  /** Like `define`, but after `own`. */
  readonly redefine?: readonly string[];
  readonly calls: readonly (string | Request)[];
}

const routine = (head: string, body: string): string => `CREATE OR REPLACE ${head} LANGUAGE plpgsql AS $$${body} END$$`;
const fn = (name: string, body: string, more = ''): string =>
  routine(`FUNCTION ${name}(int) RETURNS int${more}`, `${body} RETURN 1;`);

/** A caller that defines function fN, and perhaps more. */
const viaFunction = (name: string, use: (f: string, n: number) => Call): Caller => ({
  name,
  make: (n, body) => {
    const call = use(`f${n}`, n);
    return { ...call, define: [fn(`f${n}`, body), ...(call.define ?? [])] };
  },
});

function viaTrigger(name: string, table: string, deferred: boolean): Caller {
  const [kind, when] = deferred ? ['CONSTRAINT TRIGGER', ' INITIALLY DEFERRED'] : ['TRIGGER', ''];
  return {
    name,
    make: (n, body) => ({
      define: [routine(`FUNCTION f${n}() RETURNS trigger`, `${body} RETURN NULL;`)],
      own: [
        { query: `CREATE ${table} e${n} (i int)` },
        { query: `CREATE ${kind} g AFTER INSERT ON e${n}${when} FOR EACH ROW EXECUTE FUNCTION f${n}()` },
      ],
      calls: [`INSERT INTO e${n} VALUES (1)`],
    }),
  };
}

export const CALLERS: readonly Caller[] = [
  { name: 'DO', make: (_n, body) => ({ calls: [`DO $$${body} END$$`] }) },
  viaFunction('function', (f) => ({ calls: [`SELECT ${f}(0)`] })),
  viaFunction('COPY', (f) => ({ calls: [`COPY (SELECT ${f}(0)) TO STDOUT`] })),
  viaFunction('cursor', (f, n) => ({ calls: [`DECLARE h${n} CURSOR WITH HOLD FOR SELECT ${f}(0)`] })),
  viaFunction('view', (f, n) => ({ define: [`CREATE VIEW v${n} AS SELECT ${f}(0)`], calls: [`TABLE v${n}`] })),
  viaFunction('temporary view', (f, n) => ({
    own: [{ query: `CREATE TEMP VIEW v${n} AS SELECT ${f}(0)` }],
    calls: [`TABLE v${n}`],
  })),
  viaFunction('operator', (f, n) => {
    const operator = `#${n.toString(2).replaceAll('0', '#').replaceAll('1', '@')}`;
    return {
      define: [`CREATE OPERATOR ${operator} (RIGHTARG = int, FUNCTION = ${f})`],
      calls: [`SELECT ${operator} 0`],
    };
  }),
  viaFunction('domain', (f, n) => ({
    define: [`CREATE DOMAIN d${n} AS int CHECK (${f}(VALUE) IS NOT NULL)`],
    calls: [`SELECT 0::d${n}`],
  })),
  {
    name: 'temporary function',
    make: (n, body) => ({ own: [{ query: fn(`pg_temp.f${n}`, body) }], calls: [`SELECT pg_temp.f${n}(0)`] }),
  },
  {
    name: 'prepared earlier',
    make: (n, body) => ({
      define: [fn(`f${n}`, 'BEGIN', ' STABLE')],
      own: [{ parse: `SELECT f${n}(0)`, name: `s${n}` }],
      redefine: [fn(`f${n}`, body)],
      calls: [{ execute: `s${n}` }],
    }),
  },
  {
    name: 'procedure',
    make: (n, body) => ({
      define: [routine(`PROCEDURE p${n}()`, `BEGIN INSERT INTO log (what) VALUES (${n}); COMMIT; ${body} END;`)],
      calls: [`CALL p${n}()`],
    }),
  },
  viaTrigger('trigger', 'TABLE', false),
  viaTrigger('deferred trigger', 'TABLE', true),
  viaTrigger('deferred trigger of a temporary table', 'TEMP TABLE', true),
];

/** The transaction around the calls. `finish` follows in a request of its own, before any other session continues. */
export interface Frame {
  readonly name: string;
  readonly begin: readonly string[];
  readonly end: readonly string[];
  readonly finish?: string;
}

const PROBE = 'UPDATE t SET v = v + 1 WHERE k = 3';

export const FRAMES: readonly Frame[] = [
  { name: 'block', begin: ['BEGIN'], end: ['COMMIT'] },
  { name: 'rollback', begin: ['BEGIN'], end: ['ROLLBACK'] },
  { name: 'repeatable read', begin: ['BEGIN ISOLATION LEVEL REPEATABLE READ'], end: ['COMMIT'] },
  { name: 'chain', begin: ['BEGIN'], end: ['COMMIT AND CHAIN', PROBE, 'COMMIT'] },
  { name: 'savepoint', begin: ['BEGIN', 'SAVEPOINT s'], end: ['COMMIT'] },
  { name: 'rollback to savepoint', begin: ['BEGIN', 'SAVEPOINT s'], end: ['ROLLBACK TO s', PROBE, 'COMMIT'] },
  { name: 'two-phase commit', begin: ['BEGIN'], end: [`PREPARE TRANSACTION 'p'`], finish: `COMMIT PREPARED 'p'` },
];

export const AUTOCOMMIT: Frame = { name: 'autocommit', begin: [], end: [] };

/** Turns statements into requests. */
export const PROTOCOLS: readonly ((statements: readonly string[]) => Request[])[] = [
  (statements) => statements.map((query) => ({ query })),
  (statements) => statements.map((sql) => ({ pipeline: [sql] })),
  (statements) => [{ query: statements.join('; ') }],
  (statements) => [{ pipeline: statements }],
];
