import { expect, it } from 'vitest';
import { DDL_PREFIX } from '../../../../src/postgres/message-prefixes.ts';
import { TransactionRecords } from '../../../../src/replication/decode/transaction-records.ts';
import * as m from '../messages.ts';

it.for([
  ['ALTER TABLE t ENABLE ALWAYS TRIGGER audit', true],
  ['alter table t\n\tenable replica\n\ttrigger audit', true],
  ['ALTER TABLE t ENABLE TRIGGER always', false],
] as const)(
  'determines whether %j makes a trigger fire under the role replica, inside a function too',
  ([sql, expected]) => {
    const told = JSON.stringify({ statement: sql });
    const statements = m.relation(1, 'multimaster', 'statement', [{ name: 'id', key: true }, { name: 'body' }]);
    const records = new TransactionRecords(() => undefined);
    for (const messages of [[m.logical(DDL_PREFIX, told)], [statements, m.insert(1, ['id', told])]]) {
      records.begin(true);
      expect(records.changesFiring).toBe(false);
      for (const message of messages) records.add(message, 0, message.length);
      expect(records.changesFiring).toBe(expected);
    }
  },
);
