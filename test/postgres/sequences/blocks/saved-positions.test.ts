import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import type pg from 'pg';
import { afterAll, afterEach, beforeAll, beforeEach, expect, it } from 'vitest';
import { installCatalog } from '../../../../src/catalog/install.ts';
import { SavedSequencePositions } from '../../../../src/features/sequences/blocks/saved-positions.ts';
import { ControlClient } from '../../../../src/postgres/control-client.ts';
import { startPostgres } from '../../../support/postgres.ts';
import type { TestPostgres } from '../../../support/postgres.ts';
import { makeTempDir, removeTempDir } from '../../../support/temp-dir.ts';

const NODE = 2;
let server: TestPostgres;
let client: pg.Client;
let dataDir: string;
let sequences: SavedSequencePositions;

beforeAll(async () => {
  server = await startPostgres({ settings: { fsync: 'off', max_prepared_transactions: '5' } });
});
afterAll(() => server.stop());

/** Creates a database with node 2's own interleaved sequences, as they are before a reclone. */
beforeEach(async () => {
  const admin = await server.connect();
  await admin.query('DROP DATABASE IF EXISTS app WITH (FORCE)');
  await admin.query('CREATE DATABASE app');
  await admin.end();
  client = await server.connect({ database: 'app' });
  await client.query('SET session_replication_role = replica; SET multimaster.sequences = steps');
  await installCatalog(client, { nodeId: NODE, stride: 16 });
  await client.query('CREATE SEQUENCE s; CREATE SEQUENCE near MAXVALUE 40; CREATE SEQUENCE round CYCLE MAXVALUE 1000');
  dataDir = makeTempDir('sequences');
  sequences = new SavedSequencePositions(
    { dataDir, databases: [{ key: 'app', name: 'app' }], node: NODE },
    async (database) => {
      const control = new ControlClient({
        host: server.host,
        port: server.port,
        user: 'postgres',
        database,
        applicationName: 'test',
      });
      await control.connect();
      return control;
    },
  );
});
afterEach(async () => {
  await client.end();
  removeTempDir(dataDir);
});

async function take(sequence: string, count = 1): Promise<number> {
  const { rows } = await client.query<{ v: string }>(
    `SELECT nextval('${sequence}') AS v FROM generate_series(1, ${count})`,
  );
  return Number(rows.at(-1)?.v);
}

/** Puts the sequences into the state that they would have in a copy of node 1, and runs the statements. */
async function copied(...statements: string[]): Promise<void> {
  await installCatalog(client, { nodeId: 1, stride: 16 });
  await client.query('DROP SEQUENCE s, near, round');
  await client.query('CREATE SEQUENCE s; CREATE SEQUENCE near MAXVALUE 40; CREATE SEQUENCE round CYCLE MAXVALUE 1000');
  for (const statement of statements) await client.query(statement);
}

const becomeOwn = () => installCatalog(client, { nodeId: NODE, stride: 16 });

it('positions are saved before a reclone, and saving again after the copy is harmless', async () => {
  expect(await take('s', 100)).toBe(2 + 16 * 99);
  await sequences.save();
  await copied(`SELECT setval('s', 17)`);
  await sequences.save();
  await sequences.restore();
  await sequences.restore();
  await becomeOwn();
  expect(await take('s')).toBe(2 + 16 * 100);
  // restore() must also be harmless once the database belongs to this node, as a logical copy does from the start.
  await sequences.restore();
  expect(await take('s')).toBe(2 + 16 * 101);
  await sequences.forget();
  expect(() => readFileSync(join(dataDir, 'sequences.json'))).toThrow('ENOENT');
});

it('a sequence keeps the position in the copy if that is further ahead', async () => {
  await take('s', 100);
  await sequences.save();
  await copied('ALTER SEQUENCE s RESTART WITH 5000');
  await sequences.restore();
  await becomeOwn();
  expect(await take('s')).toBe(5010);
});

it('a sequence stays exhausted if the node has used all its values', async () => {
  expect(await take('near', 3)).toBe(34);
  expect(await take('round', 50)).toBeLessThan(1000);
  await sequences.save();
  await copied('ALTER SEQUENCE near MAXVALUE 34', 'DROP SEQUENCE s');
  await sequences.restore();
  await becomeOwn();
  await expect(take('near')).rejects.toThrow('reached maximum value');
  expect(await take('round')).toBe(2);
});

it('a sequence takes its residue class from a definition that has changed meanwhile', async () => {
  await take('s', 100);
  await sequences.save();
  await client.query('ALTER SEQUENCE s INCREMENT BY 3 RESTART WITH 1');
  await sequences.restore();
  const value = await take('s');
  expect(value).toBeGreaterThan(2 + 16 * 99);
  expect(value % 48).toBe(4);
});

it('restoring does not wait for transactions that were prepared when the copy was taken', async () => {
  await installCatalog(client, { nodeId: 1, stride: 16 });
  await client.query(`SET multimaster.sequences = 'blocks'; CREATE SEQUENCE blocks; SET lock_timeout = '5s'`);
  await client.query(`SELECT multimaster.begin_values('blocks', 1, '{1, 2}')`);
  await client.query(`BEGIN; CREATE TABLE t (id int); SELECT nextval('blocks'); PREPARE TRANSACTION 'under way'`);
  await becomeOwn();
  expect(await take('blocks')).toBeGreaterThan(1000);
  await client.query(`ROLLBACK PREPARED 'under way'`);
});
