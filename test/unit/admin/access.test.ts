import { expect, it } from 'vitest';
import { requiredToken } from '../../../src/admin/token.ts';
import { parseConfig } from '../../../src/config/load.ts';

const PATHS = ['/', '/status', '/metrics'];

it.each([
  [undefined, ['/metrics']],
  ['token', []],
  ['open', PATHS],
])('with admin.access %s, other machines read %j without the token', (access, open) => {
  const file = {
    node: 1,
    cluster: { name: 'app', secret: '0123456789abcdef' },
    admin: { host: '0.0.0.0', access },
    nodes: [{ id: 1, peer: { host: '127.0.0.1', port: 6433 } }],
  };
  const config = parseConfig(JSON.stringify(file), 'pgmm.yaml');
  expect(PATHS.filter((path) => requiredToken(config, path) === undefined)).toEqual(open);
});
