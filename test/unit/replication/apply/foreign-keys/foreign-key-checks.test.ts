import { expect, it } from 'vitest';
import { ForeignKeyChecks } from '../../../../../src/replication/apply/foreign-keys/foreign-key-checks.ts';
import type { TableStatements } from '../../../../../src/replication/apply/rows/statements.ts';
import { readRowChange } from '../../../../../src/replication/pgoutput/tuples.ts';
import * as m from '../../messages.ts';

it('a pending check does not retain the buffer that its key came from', () => {
  const foreignKeys = [{ foreignKey: { name: 'parent' }, positions: [0], isKey: [true] }];
  const piece = m.insert(1, ['7', 'x'.repeat(1_000_000)]);
  const checks = new ForeignKeyChecks();
  checks.add({ name: 'child', foreignKeys } as unknown as TableStatements, readRowChange(piece));
  const [value] = [...checks][0].values;
  expect(value?.toString()).toBe('7');
  expect(value?.buffer.byteLength).toBeLessThan(piece.length);
});
