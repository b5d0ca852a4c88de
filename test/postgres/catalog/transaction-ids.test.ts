import type pg from 'pg';
import { afterAll, beforeAll, beforeEach, describe, expect, it } from 'vitest';
import { installCatalog, uninstallCatalog } from '../../../src/catalog/install.ts';
import { BOTH_VERSIONS, startPostgres, type TestPostgres } from '../../support/postgres.ts';

describe.each(BOTH_VERSIONS)('the transaction IDs of clients on $name', ({ postgresBin: bin }) => {
  let server: TestPostgres;
  let admin: pg.Client;
  let app: pg.Client;

  const install = (nodeId: number, hasLocalXids = false) => installCatalog(admin, { nodeId, stride: 63, hasLocalXids });
  const value = async (sql: string, client = app): Promise<unknown> =>
    (await client.query<unknown[]>({ text: `SELECT ${sql}`, rowMode: 'array' })).rows[0][0];
  const epoch = async (): Promise<number> => Number(await value('txid_current() >> 32'));

  beforeAll(async () => {
    server = await startPostgres({ bin });
    admin = await server.connect();
    await admin.query(`CREATE ROLE app LOGIN; CREATE TABLE audit (tx bigint DEFAULT txid_current());
      GRANT ALL ON audit TO app; CREATE VIEW older AS SELECT pg_current_xact_id() AS id; GRANT SELECT ON older TO app`);
    app = await server.connect({ user: 'app', options: '-c multimaster.proxy=on' });
  });
  beforeEach(() => install(63));
  afterAll(() => server.stop());

  it('name their node in every function, default and view, and are exact in JSON', async () => {
    const { rows } = await app.query<string[]>({
      text: `INSERT INTO audit DEFAULT VALUES RETURNING tx, txid_current_if_assigned(), pg_current_xact_id(),
        pg_current_xact_id_if_assigned(), (TABLE older)`,
      rowMode: 'array',
    });
    const [id] = rows[0];
    expect(rows[0]).toEqual([id, id, id, id, id]);
    expect(BigInt(id) >> 47n).toBe(63n);
    expect(Number(id)).toBeLessThan(Number.MAX_SAFE_INTEGER);
    expect(await value('num_nulls(txid_current_if_assigned(), pg_current_xact_id_if_assigned())')).toBe(2);
    expect(await value('txid_current() >> 32', admin)).toBe('0');
  });

  it('agree with xmin and with snapshots', async () => {
    const open = await server.connect({ options: '-c multimaster.proxy=on' });
    await open.query('BEGIN');
    const running = String(await value('txid_current()', open));
    const { rows } = await app.query<{ tx: string }>('INSERT INTO audit DEFAULT VALUES RETURNING tx');
    const [{ tx }] = rows;
    expect(await value(`xmin = tx::text::xid8::xid FROM audit WHERE tx = ${tx}`)).toBe(true);
    for (const snapshot of ['pg_current_snapshot()', 'txid_current_snapshot()'])
      expect(await value(snapshot)).toBe(`${running}:${BigInt(tx) + 1n}:${running}`);
    await open.end();
  });

  it('have a status on their own node only', async () => {
    const committed = BigInt(String(await value('txid_current()')));
    expect(await value(`txid_status(${committed})`)).toBe('committed');
    expect(await value(`pg_xact_status('${committed % 2n ** 32n}')`)).toBe('committed');
    expect(await value('pg_xact_status(pg_current_xact_id())')).toBe('in progress');
    expect(await value(`txid_status(${committed} + floor(random())::bigint)`)).toBe('committed');
    expect(await value('txid_status(NULL)')).toBeNull();
    await expect(value(`txid_status(${committed + 10_000n})`)).rejects.toThrow('is in the future');
    await expect(value(`txid_status(${committed - 2n ** 47n})`)).rejects.toMatchObject({
      code: '0A000',
      detail: 'The transaction ran on node 62.',
    });
  });

  it('keep their epoch at a restart, and get another in each copy', async () => {
    const first = await epoch();
    await install(63);
    expect(await epoch()).toBe(first);
    const epochs = new Set([first]);
    for (let copy = 0; copy < 3; copy++) {
      await admin.query('UPDATE multimaster.installation SET node_id = 1');
      await install(63);
      epochs.add(await epoch());
    }
    expect(epochs.size).toBeGreaterThan(1);
    await install(2);
    expect((await epoch()) >> 15).toBe(2);
  });

  it("are the server's own if comparisons are allowed, but never fall below stored ones", async () => {
    const before = await epoch();
    await install(63, true);
    expect(await epoch()).toBe(before);
    await admin.query('SET LOCAL session_replication_role = replica; DROP TABLE audit; DROP VIEW older');
    await install(63, true);
    expect(await epoch()).toBe(0);
    await install(63);
    expect((await epoch()) >> 15).toBe(63);
    await uninstallCatalog(admin);
    expect(await epoch()).toBe(0);
  });
});
