import { expect, it, onTestFinished, vi } from 'vitest';
import { ExpressReader } from '../../../src/replication/decode/express-reader.ts';
import { ZERO_LSN } from '../../../src/runtime/ids.ts';
import { startPostgres } from '../../support/postgres.ts';

it.each([
  { slots: 5, walsenders: 5, result: { gid: 'small' } },
  { slots: 4, walsenders: 5, result: { sqlstate: '53400' } },
  { slots: 5, walsenders: 4, result: { sqlstate: '53400' } },
])(
  'leaves room to decode and catch up two databases, with $slots slots and $walsenders walsenders',
  async ({ slots, walsenders, result }) => {
    const settings = { max_replication_slots: String(slots), max_wal_senders: String(walsenders) };
    const postgres = await startPostgres({ settings });
    onTestFinished(() => postgres.stop());
    const client = await postgres.connect();
    await client.query('CREATE TABLE t (i int); CREATE PUBLICATION pgmm FOR ALL TABLES');
    for (const slot of ['pgmm_live_1', 'pgmm_live_2'])
      await client.query(`SELECT pg_create_logical_replication_slot($1, 'pgoutput', false, true)`, [slot]);
    await client.query(`BEGIN; INSERT INTO t VALUES (1); PREPARE TRANSACTION 'small'`);
    const { host, port } = postgres;
    const connection = { host, port, database: 'postgres', user: 'postgres', applicationName: 'test' };
    const first = await new Promise((resolve) => {
      const end = (event: unknown): void => {
        reader.stop();
        resolve(event);
      };
      const handlers = { prepared: end, failed: end, skipped: vi.fn(), overrun: vi.fn() };
      const reader = new ExpressReader({
        connection,
        slot: 'pgmm_live_1',
        publication: 'pgmm',
        from: ZERO_LSN,
        handlers,
      });
      reader.start();
    });
    expect(first).toMatchObject(result);
  },
);
