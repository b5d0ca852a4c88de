import { mkdirSync } from 'node:fs';
import { join } from 'node:path';
import type pg from 'pg';
import { beforeAll, describe, expect, it } from 'vitest';
import { installCatalog } from '../../../src/catalog/install.ts';
import { BOTH_VERSIONS, startPostgres } from '../../support/postgres.ts';

describe.each(BOTH_VERSIONS)('the functions in schema multimaster, on $name', ({ postgresBin: bin }) => {
  let client: pg.Client;

  beforeAll(async () => {
    const server = await startPostgres({ bin, settings: { fsync: 'off' } });
    client = await server.connect();
    await installCatalog(client, { nodeId: 1, stride: 16 });
    await client.query('SET session_replication_role = replica');
    return () => server.stop();
  });

  const value = async (text: string) => (await client.query<[unknown]>({ text, rowMode: 'array' })).rows[0][0];

  it('is_frozen_row() reads no file for a relation that has none', async () => {
    // Block 131072 is in segment 1. Reading a directory of that name would fail.
    mkdirSync(join(String(await value('SHOW data_directory')), '1'));
    expect(await value(`SELECT multimaster.is_frozen_row('3', 'pg_shadow'::regclass, '(131072,1)')`)).toBe(false);
  });

  it('define_large_object() applies an empty ACL', async () => {
    for (const acl of ['{}', '{=r/postgres}', '{}', null]) {
      await client.query(`SELECT multimaster.define_large_object(99, 'postgres', $1, NULL)`, [acl]);
      expect(await value('SELECT lomacl::text FROM pg_largeobject_metadata')).toBe(acl);
    }
  });
});
