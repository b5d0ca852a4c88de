import { beforeAll, expect, it } from 'vitest';
import { classify } from '../../../../src/sql/classify.ts';
import { channelIn, isListenChange } from '../../../../src/sql/notifications/listening.ts';
import { loadParser } from '../../../../src/sql/text/parser.ts';

beforeAll(loadParser);

it.each([
  ['LISTEN jobs', 'LISTEN', '+6a6f6273', 'jobs'],
  [`LISTEN "it's ä"`, 'LISTEN', '+6974277320c3a4', "it's ä"],
  ['UNLISTEN jobs', 'UNLISTEN', '-6a6f6273', 'jobs'],
  ['UNLISTEN *', 'UNLISTEN', '-', ''],
])('%s is recorded, and its channel read again', (sql, tag, change, channel) => {
  const [{ kind }] = classify(sql) ?? [];
  expect(kind).toMatchObject({ type: 'write', certain: false, listens: true, instead: { tag } });
  expect(JSON.stringify(kind)).toContain(`'${change}'`);
  expect(isListenChange(change)).toBe(true);
  expect(channelIn(change)).toBe(channel);
});

it.each(['', '+', '+zz', '+6a6', 'DROP TABLE t', '+6a;6b'])(
  'other content of the setting is ignored: "%s"',
  (change) => {
    expect(isListenChange(change)).toBe(false);
  },
);
