import { readFileSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { pino } from 'pino';
import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest';
import { assumeBypasses, BypassRecord, readBypasses } from '../../../src/cluster/bypass-record.ts';
import { UNKNOWN_OID, UNKNOWN_TABLES } from '../../../src/replication/decode/undecodable.ts';
import { readHistoryState } from '../../../src/replication/history/history-state.ts';
import { migrateDataDir } from '../../../src/upgrade/data-dir/migrations.ts';
import { makeTempDir, removeTempDir } from '../../support/temp-dir.ts';

describe('the migrations of data_dir', () => {
  let root: string;
  beforeEach(() => (root = makeTempDir('migrations')));
  afterEach(() => removeTempDir(root));
  const store = (name: string, content: object) => writeFileSync(join(root, name), JSON.stringify(content));
  const open = () => new BypassRecord(root, pino({ level: 'silent' }));
  const last = { database: 'app', xid: 7, tables: ['public.t'], at: '2026-01-02T03:04:05.678Z' };
  const summary = { count: 3, last, unseen: [] };

  it.each([
    ['no list', undefined],
    ['an outdated list', { count: 1, tables: [], proofs: [] }],
  ])('keep the bypasses of a file with %s until all databases are compared', (_, listed) => {
    store('bypasses.json', { ...summary, listed });
    expect(readBypasses(root)).toMatchObject(summary);
    migrateDataDir(root);
    expect(open().current).toEqual(summary);
    expect(open().tables).toMatchObject([{ oid: UNKNOWN_OID, table: UNKNOWN_TABLES }, { table: 'public.t' }]);
    const compare = (key: string) =>
      open().clear([{ key, oid: null, lsn: '0/20', running: [], index: 5 }], [], ['app', 'other']);
    compare('app');
    expect(open().isEmpty).toBe(false);
    compare('other');
    expect(open().isEmpty).toBe(true);
  });

  it('keep unscanned WAL without a bypass', () => {
    const unscanned = { count: 0, last: null, unseen: [{ database: 'app', from: null, at: last.at }] };
    store('bypasses.json', unscanned);
    migrateDataDir(root);
    expect(open().current).toEqual(unscanned);
  });

  it('keep the start of each history', () => {
    for (const from of [5, 16384]) store(`history-${from}.json`, { from });
    migrateDataDir(root);
    const warn = vi.fn();
    for (const from of [5, 16384])
      expect(readHistoryState(join(root, `history-${from}.json`), { warn })).toEqual({ from, samples: [] });
    expect(warn).not.toHaveBeenCalled();
  });

  it('finish after a crash, and then rewrite nothing', () => {
    store('bypasses.json', summary);
    writeFileSync(join(root, 'bypasses.json.new'), '{"cou');
    store('history-5.json', { from: 5, samples: [[1, 6, '0/10']] });
    const inodes = () => ['bypasses.json', 'history-5.json'].map((name) => statSync(join(root, name)).ino);
    const [, history] = inodes();
    migrateDataDir(root);
    const [bypasses] = inodes();
    migrateDataDir(root);
    expect(inodes()).toEqual([bypasses, history]);
    expect(open().current).toEqual(summary);
  });

  it('are not needed for the file that replaces a damaged one', () => {
    assumeBypasses(root, 'app');
    expect(open().current.unseen).toMatchObject([{ database: 'app' }]);
  });

  it.each(['{"count":3,"la', '{"count":3}', JSON.stringify({ ...summary, listed: 7 })])(
    'leave the damaged file %s to its reader',
    (text) => {
      writeFileSync(join(root, 'bypasses.json'), text);
      migrateDataDir(root);
      expect(readFileSync(join(root, 'bypasses.json'), 'utf8')).toBe(text);
      expect(open).toThrow('damaged');
    },
  );
});
