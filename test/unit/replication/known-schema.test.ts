import { expect, it } from 'vitest';
import type { ControlClient } from '../../../src/replication/control-client.ts';
import { KnownSchema } from '../../../src/replication/known-schema.ts';
import { lsn } from '../../../src/runtime/ids.ts';
import type { Gid } from '../../../src/runtime/ids.ts';

it('looks at the schema once for all that changed during the look before', async () => {
  let looks = 0;
  const query = (asked: string | { text: string }) => {
    const sql = typeof asked === 'string' ? asked : asked.text;
    if (sql.includes('AS callers')) looks += 1;
    const row = { hides: false, names: null, versions: [], functions: '' };
    return Promise.resolve({ rows: /AS (hides|names|callers|versions)/.test(sql) ? [row] : [] });
  };
  const schema = new KnownSchema({
    control: { query } as unknown as ControlClient,
    received: () => lsn(0n),
    changed: () => undefined,
    isClosed: () => false,
  });
  await schema.read();
  const changes = Array.from({ length: 300 }, (_, i) => `change ${i}` as Gid);
  for (const gid of changes) schema.add(gid);
  await Promise.all(changes.map((gid) => schema.committed(gid)));
  expect(looks).toBe(3);
});
