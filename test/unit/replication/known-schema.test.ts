import { expect, it } from 'vitest';
import { SESSION_DEPENDENCE } from '../../../src/catalog/sql/session-state.ts';
import type { ControlClient } from '../../../src/replication/control-client.ts';
import { KnownSchema } from '../../../src/replication/known-schema.ts';
import { lsn } from '../../../src/runtime/ids.ts';
import type { Gid } from '../../../src/runtime/ids.ts';

it('looks at the schema once for all that changed during the look before', async () => {
  let looks = 0;
  const query = (asked: string | { text: string }) => {
    const sql = typeof asked === 'string' ? asked : asked.text;
    if (sql === SESSION_DEPENDENCE) looks += 1;
    return Promise.resolve({ rows: /AS hides|AS names|AS callers/.test(sql) ? [{ hides: false, names: null }] : [] });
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
