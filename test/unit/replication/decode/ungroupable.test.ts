import { expect, it } from 'vitest';
import { isUngroupable } from '../../../../src/replication/decode/ungroupable.ts';
import { TransactionRecords } from '../../../../src/replication/decode/transaction-records.ts';
import { encodeLocks, type Locks, type RowLocks } from '../../../../src/replication/row-locks/lock-record.ts';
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
  ['notifies', [m.logical('pgmm:notify', 'c\0x'), ...rows], false],
  ['truncates', [...rows, m.truncate([1], 0)], true],
  ['changes the schema', [m.logical('pgmm:ddl', 'x'), ...rows], true],
  ['says something of sequences', [...rows, m.logical('pgmm:sequences', 'x')], true],
])('a transaction that %s is sent ungrouped: %s', (_what, messages, expected) => {
  expect(isUngroupable(records(...messages))).toBe(expected);
});

const locked: RowLocks = { schema: 's', table: 't', columns: ['id'], byKey: true, mode: 'UPDATE', rows: [[null]] };

it.each<[string, Locks, boolean]>([
  ['rows by key', { tables: [], rows: [locked] }, false],
  ['rows without a key', { tables: [], rows: [{ ...locked, byKey: false }] }, true],
  ['a table', { tables: [{ schema: 's', table: 't', mode: 'SHARE' }], rows: [] }, true],
])('decides whether a transaction that locks %s is sent ungrouped', (_what, locks, expected) => {
  expect(isUngroupable(Buffer.concat([records(...rows), encodeLocks(locks)]))).toBe(expected);
});
