import { expect, it } from 'vitest';
import { isUngroupable } from '../../../../src/replication/decode/ungroupable.ts';
import { TransactionRecords } from '../../../../src/replication/decode/transaction-records.ts';
import * as m from '../messages.ts';

const records = (...messages: readonly Buffer[]): Buffer => {
  const parts: Buffer[] = [];
  const gathered = new TransactionRecords((bytes) => parts.push(bytes));
  gathered.begin(true);
  for (const bytes of messages) gathered.add(bytes, 0, bytes.length);
  gathered.end();
  return Buffer.concat(parts);
};
const table = m.relation(1, 'public', 't', [{ name: 'id', key: true }]);
const rows = [table, m.insert(1, ['1']), m.update(1, ['2']), m.remove(1, 'K', ['2']), m.logical('pgmm:gid', 'a')];

it.each([
  ['changes rows', rows, false],
  ['truncates', [...rows, m.truncate([1], 0)], true],
  ['changes the schema', [m.logical('pgmm:ddl', 'x'), ...rows], true],
  ['says something of sequences', [...rows, m.logical('pgmm:sequences', 'x')], true],
])('a transaction that %s goes alone: %s', (_what, messages, expected) => {
  expect(isUngroupable(records(...messages))).toBe(expected);
});
