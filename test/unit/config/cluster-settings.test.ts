import { describe, expect, it } from 'vitest';
import { changesBetween } from '../../../src/config/changes.ts';
import { ClusterSettings, RECORDED_SETTINGS } from '../../../src/config/cluster-settings.ts';
import { parseConfig } from '../../../src/config/load.ts';
import type { Config } from '../../../src/config/schema.ts';
import { SETTING_KINDS } from '../../../src/config/setting-kinds.ts';
import { allSettings } from '../../../src/config/shape.ts';

const NODES = [
  { id: 1, peer: { host: 'a', port: 1 } },
  { id: 2, peer: { host: 'b', port: 1 } },
];
const WITNESS = { node: 3, nodes: [...NODES, { id: 3, peer: { host: 'c', port: 1 }, witness: true }] };

const configured = (settings: object = {}): Config =>
  parseConfig(
    JSON.stringify({ node: 1, cluster: { name: 'c', secret: 'x'.repeat(16) }, nodes: NODES, ...settings }),
    'pgmm.yaml',
    () => '',
  );

const valuesOf = (settings: object) => ClusterSettings.of(configured(settings)).values;

function running(file: object, recorded: object): Config {
  const config = configured(file);
  ClusterSettings.of(config).apply(valuesOf(recorded));
  return config;
}

describe('every setting', () => {
  it("is marked as the cluster's or the node's", () => {
    expect(Object.keys(SETTING_KINDS).sort()).toEqual(allSettings().sort());
  });

  it('of the cluster is recorded, unless the handshake or the list of voters covers it', () => {
    const marked = Object.keys(SETTING_KINDS).filter((name) => SETTING_KINDS[name][0] === 'cluster');
    const others = ['cluster.name', 'cluster.secret', 'nodes[].id', 'nodes[].witness', 'nodes[].follower'];
    expect(marked.sort()).toEqual([...RECORDED_SETTINGS, ...others].sort());
  });
});

describe('a file that differs from the log', () => {
  const LAX = {
    advisory_locks: 'local',
    type_oids: 'local',
    databases: ['b'],
    heartbeat: { timeout: '1s' },
    lease: { enabled: false },
    member: { exclude_early: true },
    sequences: { ordered: false },
  };
  const STRICT = { databases: ['a', 'b'], sequences: { strict: ['a'] } };
  const KEPT = {
    advisoryLocks: 'cluster',
    typeOids: 'cluster',
    heartbeat: { timeout: 2000 },
    lease: { enabled: true },
    member: { excludeEarly: false },
    sequences: { ordered: true, strict: ['a'] },
  };

  it('cannot weaken what the cluster promises', () => {
    const config = running(LAX, STRICT);
    expect(config).toMatchObject({ ...KEPT, databases: ['a', 'b'] });
    expect(ClusterSettings.of(config).shorterTimeout).toBe(1000);
  });

  it('can promise more at once', () => {
    const config = running(STRICT, LAX);
    expect(config).toMatchObject({ ...KEPT, databases: ['b', 'a'] });
    expect(ClusterSettings.of(config).shorterTimeout).toBe(1000);
  });

  it('applies entirely when the log has its values', () => {
    const config = running(LAX, STRICT);
    ClusterSettings.of(config).apply(valuesOf(LAX));
    expect(changesBetween(configured(LAX), config)).toEqual([]);
  });

  it('is what a reload compares with, and a reload does not override the log', () => {
    const config = running(LAX, STRICT);
    expect(changesBetween(config, configured(LAX))).toEqual([]);
    const [change] = changesBetween(config, configured({ ...LAX, election: { follow_writer: '9s' } }));
    change.apply();
    expect(ClusterSettings.of(config).values['election.follow_writer']).toBe('9000');
    expect(config.election.followWriter).toBe(5000);
  });
});

it('reports equivalent values alike, and no password', () => {
  const one = valuesOf({ databases: ['a', 'c', 'b'], heartbeat: { timeout: '3s' }, referee: 'redis://:word@r' });
  expect(one).toEqual(
    valuesOf({ databases: ['a', 'b', 'c'], heartbeat: { timeout: '3000ms' }, referee: 'redis://r:6379/0' }),
  );
  expect(one).not.toEqual(valuesOf({ databases: ['b', 'a', 'c'], heartbeat: { timeout: '3s' }, referee: 'redis://r' }));
});

it('lets a witness follow the log, and report only what its file changes', () => {
  const config = running({ ...WITNESS, member: { slow_threshold: '1s' } }, { heartbeat: { timeout: '500ms' } });
  expect(config.heartbeat.timeout).toBe(500);
  expect(ClusterSettings.of(config).values).toEqual({ 'member.slow_threshold': '1000' });
});
