import { execFile, execFileSync } from 'node:child_process';
import { readFileSync, writeFileSync } from 'node:fs';
import { promisify } from 'node:util';
import { parse, stringify } from 'yaml';
import { PlaygroundDirectory } from '../../../src/cli/dev/directory.ts';
import { reloadCommand } from '../../../src/cli/reload.ts';
import type { TestCluster } from '../../support/cluster.ts';
import type { Duty } from './duty.ts';

const run = promisify(execFile);
const BULK_ROWS = 100_000;

export const SCHEMA = [
  'CREATE TABLE bulk (id int PRIMARY KEY, n int NOT NULL, note text)',
  'CREATE TABLE keyless (id int, place point)',
  'CREATE SCHEMA shop',
  'CREATE TABLE shop.article (id int PRIMARY KEY, name text UNIQUE, price numeric CHECK (price > 0))',
  'CREATE TABLE shop.sale (id serial PRIMARY KEY, article int NOT NULL REFERENCES shop.article, at timestamptz DEFAULT now())',
  'CREATE VIEW shop.turnover AS SELECT name, count(*), sum(price) FROM shop.sale s JOIN shop.article a ON a.id = s.article GROUP BY name',
  `INSERT INTO shop.article SELECT i, 'article ' || i, i FROM generate_series(1, 1000) i`,
  'INSERT INTO shop.sale (article) SELECT 1 + i % 1000 FROM generate_series(1, 5000) i',
];

/** The schema changes of a release: creates and drops tables, columns and indexes, also on tables that are in use. */
export function migrations(): Duty {
  let count = 0;
  return {
    name: 'migrations',
    pause: 300,
    round: async ({ connect }) => {
      const client = await connect();
      const name = `release_${++count}`;
      await client.query(`CREATE TABLE ${name} (id serial PRIMARY KEY, owner int REFERENCES shop.article, t text)`);
      await client.query(`INSERT INTO ${name} (owner, t) SELECT id, name FROM shop.article`);
      await client.query(`ALTER TABLE ${name} ADD COLUMN size int NOT NULL DEFAULT 1, ADD CHECK (size > 0)`);
      await client.query(`CREATE INDEX CONCURRENTLY ${name}_t ON ${name} (t)`);
      await client.query(`ALTER TABLE member ADD COLUMN ${name} int`);
      await client.query('BEGIN');
      await client.query(`CREATE VIEW ${name}_view AS SELECT t, sum(size) FROM ${name} GROUP BY t`);
      await client.query(`ALTER TABLE ${name} ALTER COLUMN size TYPE bigint`).catch(async (error: unknown) => {
        // A single server also refuses to change the type of a column that a view uses.
        await client.query('ROLLBACK');
        if ((error as { code?: string }).code !== '0A000') throw error;
      });
      await client.query('COMMIT');
      await client.query(`ALTER TABLE member DROP COLUMN ${name}`);
      await client.query(`DROP INDEX CONCURRENTLY ${name}_t`);
      await client.query(`DROP TABLE ${name} CASCADE`);
    },
  };
}

/** Fills, changes and empties large parts of tables, one of them without a key. */
export const bulk: Duty = {
  name: 'bulk',
  pause: 1000,
  round: async ({ connect }) => {
    const client = await connect();
    await client.query('TRUNCATE bulk, keyless');
    await client.query(`INSERT INTO bulk SELECT i, i % 7, md5(i::text) FROM generate_series(1, ${BULK_ROWS}) i`);
    await client.query('UPDATE bulk SET n = n + 1');
    await client.query('DELETE FROM bulk WHERE n > 3');
    await client.query('INSERT INTO keyless SELECT i, point(i, i) FROM generate_series(1, 20000) i');
    await client.query('DELETE FROM keyless WHERE id % 2 = 0');
  },
};

export const housekeeping: Duty = {
  name: 'housekeeping',
  pause: 500,
  round: async ({ rng, connect }) => {
    const client = await connect();
    const statements = [
      'VACUUM',
      'VACUUM ANALYZE',
      'ANALYZE account',
      'VACUUM FULL report',
      'REINDEX TABLE CONCURRENTLY list',
    ];
    await client.query(rng.pick([...statements, 'REINDEX TABLE report', 'CHECKPOINT']));
  },
};

/** Dumps a schema on one node and restores it into a new database by way of the next. */
export function dumps(uri: (node: number) => string): Duty {
  let count = 0;
  return {
    name: 'dumps',
    pause: 2000,
    round: async ({ node, connect }) => {
      const [name, next] = [`restored_${++count}`, (node % 3) + 1];
      const client = await connect();
      await client.query(`CREATE DATABASE ${name}`);
      const target = Object.assign(new URL(uri(next)), { pathname: `/${name}` }).href;
      const { stdout } = await dumped(run('pg_dump', ['-n', 'shop', uri(node)], { maxBuffer: 2 ** 30 }));
      const restore = run('psql', ['-qX', '-v', 'ON_ERROR_STOP=1', '-d', target]);
      restore.child.stdin!.on('error', () => undefined);
      restore.child.stdin!.end(stdout);
      await dumped(restore);
      const restored = await connect({ node: next, database: name });
      const { rows } = await restored.query<{ n: string }>('SELECT count(*) AS n FROM shop.sale');
      if (Number(rows[0].n) !== 5000) throw new Error(`${rows[0].n} rows were restored`);
      await restored.end();
      const last = await connect();
      await last.query(`DROP DATABASE ${name} WITH (FORCE)`);
    },
  };
}

/** Whether `pg_dump` is there, and not older than the servers. */
export function canDump(serverMajor: number): boolean {
  try {
    const version = execFileSync('pg_dump', ['--version'], { encoding: 'utf8' });
    return Number(/(\d+)\./.exec(version)?.[1]) >= serverMajor;
  } catch {
    return false;
  }
}

/**
 * Runs a PostgreSQL client program, and gives its error the SQLSTATE that a client would see: 57P01 for a terminated
 * session, or 40001 for a conflict with another node's schema change.
 */
async function dumped<T>(work: Promise<T>): Promise<T> {
  try {
    return await work;
  } catch (error) {
    const { message } = error as Error;
    const isEnded = /terminating connection|server closed the connection|no connection to the server/.test(message);
    const code = isEnded ? '57P01' : /could not serialize access/.test(message) ? '40001' : undefined;
    throw Object.assign(new Error(message, { cause: error }), { code });
  }
}

/** Terminates all idle backends or one busy backend, including the proxy's own backends and walsenders. */
export const terminations: Duty = {
  name: 'terminations',
  pause: 20_000,
  round: async ({ rng, connect }) => {
    const client = await connect();
    const idle = `state = 'idle'`;
    const busy = `pid = (SELECT (array_agg(pid ORDER BY backend_start))[1 + floor(${rng.between(0, 1)} * count(*))]
      FROM pg_stat_activity WHERE state <> 'idle' AND pid <> pg_backend_pid())`;
    await client.query(
      `SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE pid <> pg_backend_pid() AND ${rng.pick([idle, busy, busy])}`,
    );
  },
};

/** Changes settings of PostgreSQL and of the proxy, and reloads both. */
export function settings(cluster: TestCluster): Duty {
  return {
    name: 'settings',
    pause: 1000,
    round: async ({ node, rng, connect }) => {
      const client = await connect();
      await client.query(`ALTER SYSTEM SET work_mem = '${4 + rng.below(8)}MB'`);
      await client.query(`ALTER SYSTEM SET idle_in_transaction_session_timeout = '${60 + rng.below(8)}s'`);
      await client.query(`ALTER SYSTEM SET default_statistics_target = ${100 + rng.below(8)}`);
      await client.query('SELECT pg_reload_conf()');
      // test/support/proxy-with.mjs starts the proxy with this configuration file.
      const file = new PlaygroundDirectory(cluster.dir).node(node).config;
      const config = parse(readFileSync(file, 'utf8')) as { session?: object };
      const session = { ...config.session, max_connections: 500 + rng.below(100) };
      writeFileSync(file, stringify({ ...config, session }));
      await reloadCommand(() => undefined).parseAsync(['--config', file], { from: 'user' });
    },
  };
}
