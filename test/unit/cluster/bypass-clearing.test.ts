import { pino } from 'pino';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import { BypassRecord, forgetRepairs } from '../../../src/cluster/bypass-record.ts';
import { parseLsn } from '../../../src/runtime/ids.ts';
import { makeTempDir, removeTempDir } from '../../support/temp-dir.ts';

describe('clearing recorded bypasses', () => {
  let root: string;
  beforeEach(() => (root = makeTempDir('bypasses')));
  afterEach(() => removeTempDir(root));
  const open = () => new BypassRecord(root, pino({ level: 'silent' }));
  const bypass = (...tables: string[]) => ({ database: 'app', xid: 7, tables, at: '2026-01-02T03:04:05.678Z' });
  const [T, U] = [1, 2];
  const proof = (oid: number | null, key = 'app') => ({ key, oid, lsn: '0/20', running: [], index: 5 });
  const [EARLIER, LATER] = ['0/20', '0/21'].map((end) => ({ key: 'app', oids: [T], end: parseLsn(end) }));

  it.each([
    ['another table', proof(U), EARLIER],
    ['another database', proof(T, 'other'), EARLIER],
    ['an earlier snapshot', proof(T), LATER],
    ['a snapshot that did not show the commit', { ...proof(T), running: [7] }, EARLIER],
  ])('ignores a proof for %s', (_, one, end) => {
    open().add(bypass('t'), end);
    open().clear([one], [], ['app', 'other']);
    expect(open().current.last).toEqual(bypass('t'));
  });

  it('ignores a repaired bypass that is decoded again, unless the server was adopted since', () => {
    open().add(bypass('t'), EARLIER);
    open().clear([proof(T)], [], ['app']);
    expect(open().add(bypass('t'), EARLIER)).toBe(false);
    expect(open().isEmpty).toBe(true);
    forgetRepairs(root);
    expect(open().add(bypass('t'), EARLIER)).toBe(true);
  });

  it.each([
    ['table', 'app', U],
    ['database', 'new', T],
  ])('keeps a bypass if another %s has taken over the name', (_, key, oid) => {
    open().add(bypass('t'), EARLIER);
    open().add(bypass('t'), { ...EARLIER, key, oids: [oid] });
    open().clear([proof(oid, key)], [], ['app', 'new']);
    expect(open().tables).toMatchObject([{ key: 'app', oid: T }]);
  });

  it('needs all tables of the database if too many were bypassed to list', () => {
    const tables = Array.from({ length: 101 }, (_, n) => `t${n}`);
    const oids = tables.map((_, n) => n + 1);
    open().add(bypass(...tables), { ...EARLIER, oids });
    open().clear(
      oids.map((oid) => proof(oid)),
      [],
      ['app'],
    );
    expect(open().isEmpty).toBe(false);
    open().clear([proof(null)], [], ['app']);
    expect(open().isEmpty).toBe(true);
  });

  it('needs later proofs for all databases if unscanned WAL has no start', () => {
    const record = open();
    const clear = (database: string) => record.clear([proof(null, database)], record.current.unseen, ['app', 'other']);
    clear('other');
    record.addUnseen({ database: 'app', from: null, at: bypass().at });
    clear('app');
    expect(record.isEmpty).toBe(false);
    clear('other');
    expect(record.isEmpty).toBe(true);
  });
});
