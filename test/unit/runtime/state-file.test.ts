import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import * as fc from 'fast-check';
import pino from 'pino';
import { afterAll, describe, expect, it } from 'vitest';
import { BypassRecord } from '../../../src/cluster/bypass-record.ts';
import { IdentityFile } from '../../../src/cluster/identity/identity.ts';
import { RefereeRecordFile } from '../../../src/consensus/referee/record-file.ts';
import { lockDirectory } from '../../../src/runtime/directory-lock.ts';
import { damaged, expectOwnWords, holds } from '../../support/fuzz.ts';
import { makeTempDir, removeTempDir } from '../../support/temp-dir.ts';

const directory = makeTempDir('notes');
afterAll(() => removeTempDir(directory));
const log = pino({ level: 'silent' });

/** Every state file that a proxy reads at startup, with sample content and a function that reads its fields. */
const STATE_FILES = [
  [
    'identity.json',
    {
      cluster: 'shop',
      node: 1,
      log: 'b6',
      decided: 12,
      judgesClients: true,
      postgres: { systemIdentifier: '77', timeline: 1, committed: 9, flushed: '0/19E0D58' },
      voice: { counts: true, founders: [[1, 'b6']] },
      peers: { 2: { log: 'c7', decided: 11, former: [] } },
    },
    () => {
      const { cluster, node, log: name, decided, postgres } = new IdentityFile(directory).current!;
      return [cluster, node, name, decided, postgres === null || postgres.committed + Number(postgres.flushed)];
    },
  ],
  [
    'bypasses.json',
    {
      count: 3,
      last: { database: 'shop', xid: 7, tables: ['public.t'], at: 'now' },
      unseen: [],
      listed: { count: 3, tables: [], proofs: [] },
    },
    () => {
      const { count, unseen } = new BypassRecord(directory, log).current;
      return [count, unseen.length];
    },
  ],
  [
    'referee.json',
    { id: 'r', term: 4, lastTerm: 3, lastIndex: 12 },
    () => {
      const { term, lastTerm, lastIndex } = new RefereeRecordFile(directory).current;
      return [term, lastTerm, lastIndex];
    },
  ],
] as const;

describe.each(STATE_FILES)('%s', (name, said, read) => {
  const path = join(directory, name);

  it('is read with all required fields, or is refused with its path', async () => {
    writeFileSync(path, JSON.stringify(said));
    expect(read()).not.toContain(undefined);
    await holds(damaged(fc.constant(Buffer.from(JSON.stringify(said)))), (bytes) => {
      writeFileSync(path, bytes);
      let found: readonly unknown[];
      try {
        found = read();
      } catch (error) {
        expectOwnWords(error);
        expect((error as Error).message).toContain(`${path} is damaged: `);
        return;
      }
      expect(found).not.toContain(undefined);
      expect(found).not.toContain(NaN);
    });
  });

  it.each(['', 'null', '[]', '{}', '7', '"x"', '\0\0\0\0'])('is not %j', (text) => {
    writeFileSync(path, text);
    expect(read).toThrow(`${path} is damaged: `);
  });
});

it('an invalid lock file has no owner', () => {
  for (const text of ['', 'null', '7', '{}', '{"pid":"x"}']) {
    writeFileSync(join(directory, 'pgmm.lock'), text);
    lockDirectory(directory)();
  }
});
