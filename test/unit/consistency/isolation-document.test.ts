import { readFileSync } from 'node:fs';
import { expect, test } from 'vitest';
import { DOCUMENT, withTables } from '../../consistency/scenarios/table.ts';

test('conflict-scenarios.md matches the scenarios: else run test/consistency/scenarios/write-tables.ts', async () => {
  const text = readFileSync(DOCUMENT, 'utf8');
  expect(text).toBe(await withTables(text));
});
