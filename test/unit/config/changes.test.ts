import { describe, expect, it } from 'vitest';
import { changesBetween, TAKES_EFFECT } from '../../../src/config/changes.ts';
import { parseConfig } from '../../../src/config/load.ts';
import type { Config } from '../../../src/config/schema.ts';
import { allSettings } from '../../../src/config/shape.ts';

const NODES = [
  { id: 1, peer: { host: 'a', port: 1 } },
  { id: 2, peer: { host: 'b', port: 1 } },
];

const configured = (settings: object = {}): Config =>
  parseConfig(
    JSON.stringify({ node: 1, cluster: { name: 'c', secret: 'x'.repeat(16) }, nodes: NODES, ...settings }),
    'pgmm.yaml',
    (path) => `what ${path} contains`,
  );

const reportedChanges = (running: Config, next: Config): Record<string, string> =>
  Object.fromEntries(changesBetween(running, next).map(({ setting, due }) => [setting, due]));

describe('changes of the configuration', () => {
  it('are classified for exactly the existing settings', () => {
    expect(Object.keys(TAKES_EFFECT).sort()).toEqual(allSettings().sort());
  });

  it('are empty if the same file is read twice', () => {
    expect(reportedChanges(configured(), configured())).toEqual({});
  });

  it('are named as in the file, with whether each needs a reload or a restart', () => {
    const next = configured({
      log: { level: 'debug' },
      heartbeat: { timeout: '3s' },
      session: { max_connections: 7 },
      cluster: { name: 'c', secret: 'y'.repeat(16) },
    });
    expect(reportedChanges(configured(), next)).toEqual({
      'cluster.secret': 'reload',
      'heartbeat.timeout': 'restart',
      'log.level': 'reload',
      'session.max_connections': 'reload',
    });
  });

  it('identify nodes by id, not by their position in the list', () => {
    expect(reportedChanges(configured(), configured({ nodes: NODES.toReversed() }))).toEqual({});
    const moved = [NODES[0], { id: 2, peer: { host: 'c', port: 1 } }];
    expect(reportedChanges(configured(), configured({ nodes: moved }))).toEqual({ 'nodes[2].peer.host': 'reload' });
    const more = [...NODES, { id: 3, peer: { host: 'c', port: 1 } }];
    expect(reportedChanges(configured(), configured({ nodes: more }))).toEqual({ 'nodes[3]': 'restart' });
    expect(changesBetween(configured(), configured({ nodes: more }))).toMatchObject([{ adds: 3 }]);
    expect(changesBetween(configured({ nodes: more }), configured())[0].adds).toBeUndefined();
  });

  it('include added and removed sections', () => {
    const tls = { listen: { tls: { cert_file: '/cert', key_file: '/key' } } };
    expect(reportedChanges(configured(), configured(tls))).toEqual({ 'listen.tls': 'reload' });
    expect(reportedChanges(configured(tls), configured())).toEqual({ 'listen.tls': 'reload' });
    expect(reportedChanges(configured(), configured({ referee: 'redis://r' }))).toEqual({ referee: 'restart' });
  });

  it('are visible through existing references to the running configuration', () => {
    const running = configured();
    const { session, listen } = running;
    const next = configured({
      session: { max_connections: 7 },
      listen: { tls: { cert_file: '/cert', key_file: '/key' } },
    });
    for (const { apply } of changesBetween(running, next)) apply();
    expect(session.maxConnections).toBe(7);
    expect(listen.tls).toEqual({ certFile: '/cert', keyFile: '/key' });
    expect(changesBetween(running, next)).toEqual([]);
  });
});
