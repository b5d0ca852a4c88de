import { describe, expect, it } from 'vitest';
import { validateLog, validatePostgres, newIdentity, type Identity } from '../../../src/cluster/identity/identity.ts';
import type { FoundPostgres } from '../../../src/replication/postgres-identity.ts';
import { logIndex, lsn, nodeId } from '../../../src/runtime/ids.ts';

const postgres = { systemIdentifier: '7', timeline: 1, committed: logIndex(100), flushed: lsn(5000n) };
const own: Identity = { ...newIdentity('dev', nodeId(2)), postgres, decided: logIndex(120) };
const mark = { cluster: 'dev', node: 2, log: own.log };
const found = (change: Partial<FoundPostgres> = {}): FoundPostgres => ({
  ...postgres,
  inRecovery: false,
  mark,
  ...change,
});
const validate = (identity: Identity, isNew: boolean, change: Partial<FoundPostgres> = {}) =>
  validatePostgres(identity, isNew, found(change), logIndex(130))?.code;

describe('the log that belongs to a node', () => {
  it('must contain every entry that the node knew to be decided', () => {
    expect(validateLog(own, logIndex(120), false)).toBeUndefined();
    expect(validateLog(own, logIndex(119), false)?.code).toBe('log-lost');
    expect(validateLog(own, logIndex(0), true)?.code).toBe('log-lost');
    expect(validateLog(undefined, logIndex(0), true)).toBeUndefined();
  });

  it('is reported as lost even before anything was decided, once the node has its voting right', () => {
    const fresh = newIdentity('dev', nodeId(2));
    expect(validateLog(fresh, logIndex(0), true)).toBeUndefined();
    const counting = { ...fresh, voice: { counts: true, founders: null } };
    expect(validateLog(counting, logIndex(0), false)).toBeUndefined();
    expect(validateLog(counting, logIndex(0), true)?.code).toBe('log-lost');
  });
});

describe('the PostgreSQL that belongs to a node', () => {
  it('is accepted if it continues from its recorded position', () => {
    expect(validate(own, false)).toBeUndefined();
    expect(validate(own, false, { committed: logIndex(110), flushed: lsn(6000n) })).toBeUndefined();
  });

  it('may be any server that was never in a cluster, at the first start', () => {
    const fresh = newIdentity('dev', nodeId(2));
    expect(validate(fresh, true, { mark: undefined, committed: logIndex(0) })).toBeUndefined();
    expect(validate(fresh, true, { mark: undefined })).toBe('other-server');
    // The proxy crashed after marking PostgreSQL, and before recording that in its identity file.
    expect(validate(fresh, false, { mark: { ...mark, log: fresh.log } })).toBeUndefined();
  });

  it.each([
    ['a standby', { inRecovery: true }, 'standby'],
    ['another cluster’s', { mark: { ...mark, cluster: 'other' } }, 'other-cluster'],
    ['another node’s', { mark: { ...mark, node: 3 } }, 'other-node'],
    ['that of another log', { mark: { ...mark, log: 'x' } }, 'other-log'],
    ['one without a mark', { mark: undefined }, 'other-server'],
    ['another server', { systemIdentifier: '8' }, 'other-server'],
    ['a promoted standby', { timeline: 2 }, 'other-timeline'],
    ['an old copy, by its commits', { committed: logIndex(99) }, 'went-back'],
    ['an old copy, by its WAL', { flushed: lsn(4999n) }, 'went-back'],
    ['one that is ahead of the log', { committed: logIndex(131) }, 'log-behind'],
  ] as const)('is not %s', (_, change, code) => {
    expect(validate(own, false, change)).toBe(code);
  });

  it('shows that the log is lost when it has a mark and data_dir has no identity', () => {
    expect(validate(newIdentity('dev', nodeId(2)), true)).toBe('log-lost');
  });
});
