import * as fc from 'fast-check';
import { expect, it } from 'vitest';
import { ConfigError, parseConfig } from '../../../src/config/load.ts';
import { damaged, holds } from '../../support/fuzz.ts';

const settings = Buffer.from(`node: 1
cluster: { name: shop, secret: "a secret of the cluster" }
listen:
  port: 6432 # where clients connect
databases: [shop, 'größe']
heartbeat: { interval: 200ms, timeout: 5s }
nodes:
  - id: 1
    peer: { host: 10.0.0.1, port: 6433 }
  - id: 2
    peer: &peer { host: 10.0.0.2, port: 6433 }
  - { id: 3, peer: *peer }
`);

const read = (text: string): void => {
  try {
    parseConfig(text, '/etc/pgmm.yaml', () => 'a secret of the cluster');
  } catch (error) {
    if (!(error instanceof ConfigError)) throw error;
    for (const { line, column, message } of error.problems) {
      expect([line, column].every((place) => place >= 1)).toBe(true);
      expect(message).not.toBe('');
    }
    expect(error.message).toMatch(/^\/etc\/pgmm\.yaml:\d+:\d+: /);
  }
};

it('a damaged configuration file either loads or is refused with the position', async () => {
  await holds(damaged(fc.constant(settings)), (bytes) => read(bytes.toString()));
});

it.each([
  'a: &a [x, x, x, x, x, x, x, x, x]\nb: &b [*a, *a, *a, *a, *a, *a, *a, *a, *a]\nc: &c [*b, *b, *b, *b, *b, *b, *b]\nd: [*c, *c, *c, *c, *c]',
  'node: *nowhere',
  'node: &a [*a]',
  '&a a: *a',
  '? [a]\n: 1',
  '!!binary x: !!set {a}',
  '%YAML 9.9\n---\nnode: 1',
  'node: 1\n---\nnode: 2',
  '__proto__: {node: 1}',
  '- 1',
  'null',
  '{'.repeat(500),
  '- '.repeat(1000),
])('YAML that does not describe settings is refused with the position: %.40s', (text) => {
  expect(() => parseConfig(text, '/etc/pgmm.yaml', () => '')).toThrow(ConfigError);
  read(text);
});
