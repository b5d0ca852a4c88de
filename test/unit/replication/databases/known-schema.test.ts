import { pino } from 'pino';
import { afterEach, expect, it, vi } from 'vitest';
import type { ControlClient } from '../../../../src/postgres/control-client.ts';
import { KnownSchema } from '../../../../src/replication/databases/known-schema.ts';
import { lsn } from '../../../../src/runtime/ids.ts';
import type { Gid } from '../../../../src/runtime/ids.ts';

afterEach(() => vi.useRealTimers());

/** Creates a KnownSchema on a fake connection, which calls `onQuery` for each query. */
async function knownSchema(onQuery: (sql: string, schema: KnownSchema) => void): Promise<KnownSchema> {
  const query = (asked: string | { text: string }) => {
    const sql = typeof asked === 'string' ? asked : asked.text;
    onQuery(sql, schema);
    const row = { hides: false, names: null, versions: [], functions: '', unbounded: [], sequences: [] };
    return Promise.resolve({ rows: /AS (hides|names|callers|versions|unbounded)/.test(sql) ? [row] : [] });
  };
  const schema: KnownSchema = new KnownSchema({
    control: { query } as unknown as ControlClient,
    received: () => lsn(0n),
    changed: () => undefined,
    rolesChanged: () => undefined,
    isClosed: () => false,
    log: pino({ level: 'silent' }),
  });
  await schema.read();
  return schema;
}

it('reads the schema once for all changes made during the previous read', async () => {
  let schemaReads = 0;
  const schema = await knownSchema((sql) => (schemaReads += Number(sql.includes('AS callers'))));
  const changes = Array.from({ length: 300 }, (_, i) => `change ${i}` as Gid);
  for (const gid of changes) schema.add(gid);
  await Promise.all(changes.map((gid) => schema.committed(gid)));
  expect(schemaReads).toBe(3);
});

it('does not go by a reach that was read while the schema changed, and reads it once more', async () => {
  vi.useFakeTimers();
  const gid = 'change' as Gid;
  let schemaReads = 0;
  const schema = await knownSchema((sql, its) => {
    if (!sql.includes('AS unbounded') || ++schemaReads > 1) return;
    its.add(gid);
    its.committing(gid);
  });
  await vi.runAllTimersAsync();
  expect([schemaReads, schema.safety.sideEffects, schema.safety.changingSince]).toEqual([1, undefined, 0n]);
  await schema.committed(gid);
  await vi.runAllTimersAsync();
  expect([schemaReads, schema.safety.sideEffects?.sequences]).toEqual([2, []]);
});
