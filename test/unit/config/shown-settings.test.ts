import { expect, it } from 'vitest';
import { parseConfig } from '../../../src/config/load.ts';
import { shownSettings } from '../../../src/config/shown-settings.ts';

it('shows the running settings without secrets, paths or addresses', () => {
  const file = `
node: 1
cluster: { name: shop, secret: 0123456789abcdef }
data_dir: /private/data
postgres: { host: db.private, password: hidden }
reclone: { data_directory: /private, start: private command, stop: private command }
log: { level: debug }
nodes:
  - { id: 1, peer: { host: private, port: 7000 } }`;
  const settings = shownSettings(parseConfig(file, 'pgmm.yaml'));
  expect(settings).toContainEqual({ name: 'log.level', value: 'debug', change: 'reload' });
  expect(settings).toContainEqual({ name: 'session.max_connections', value: '80', change: 'reload' });
  expect(settings).toContainEqual({ name: 'cluster.name', value: 'shop', change: 'restart' });
  expect(JSON.stringify(settings)).not.toMatch(/private|hidden|0123456789abcdef|7000/);
});
