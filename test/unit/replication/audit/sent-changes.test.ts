import { expect, it } from 'vitest';
import { SentChangesReader } from '../../../../src/replication/audit/sent-changes.ts';

const TABLE = '\0\0\0\x07';
const MESSAGES = [
  `R${TABLE}s\0t\0d\0\0`,
  `I${TABLE}${'x'.repeat(40)}`,
  'G',
  `T\0\0\0\x01\0${TABLE}`,
  `R${TABLE}s\0renamed\0d\0\0`,
  `I${TABLE}x`,
  `D${TABLE}`,
];

it('counts the sent rows wherever their records are split', () => {
  const bytes = Buffer.from(MESSAGES.map((text) => `\0\0\0${String.fromCharCode(text.length)}${text}`).join(''));
  for (let size = 1; size <= bytes.length; size++) {
    const reader = new SentChangesReader();
    for (let at = 0; at < bytes.length; at += size) reader.push(bytes.subarray(at, at + size));
    expect(reader.finish()).toEqual({
      tables: new Map([[7, { name: 's.t', rows: { INSERT: 2, UPDATE: 0, DELETE: 1 } }]]),
      truncated: new Set([7]),
      hasLargeObjects: true,
    });
  }
});
