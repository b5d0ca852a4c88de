import { expect, it } from 'vitest';
import { LogState } from '../../../src/commit/core/log-state.ts';
import { changesBetween } from '../../../src/config/changes.ts';
import { parseConfig } from '../../../src/config/load.ts';
import { nodeSettings } from '../../../src/proxy/parts.ts';

const BASE = `node: 1
cluster: { name: app, secret: ${'s'.repeat(16)} }
nodes: [{ id: 1, peer: { host: a, port: 6433 }, postgres: { host: a, port: 5432 } }]
`;
const configWith = (text: string) => parseConfig(BASE + text, 'pgmm.yaml');

it('applies a reloaded election.follow_writer', () => {
  const running = configWith('');
  const settings = nodeSettings(running, () => new LogState());
  expect(settings.followWriter).toBe(5000);
  const [change] = changesBetween(running, configWith('election: { follow_writer: 1s }'));
  change.apply();
  expect([change.due, settings.followWriter]).toEqual(['reload', 1000]);
});
