import { describe, expect, it } from 'vitest';
import { differingSettings, withCopiedSettings } from '../../../src/cli/join/settings.ts';
import { copiedSettings, type CopiedSettings } from '../../../src/config/copied-settings.ts';
import { parseConfig } from '../../../src/config/load.ts';
import type { Config } from '../../../src/config/schema.ts';

const BASE = `node: 1
cluster: { name: app, secret: a-secret-for-this-test }
nodes: [{ id: 1, peer: { host: one, port: 6433 } }]
`;
const parse = (text: string): Config => parseConfig(text, 'pgmm.yaml');

function join(settings: CopiedSettings): { config: Config; output: string } {
  const lines: string[] = [];
  return { config: parse(withCopiedSettings(BASE, settings, (line) => lines.push(line))), output: lines.join('\n') };
}

describe('the settings that a new node copies', () => {
  it('omit defaults and the settings of the machine', () => {
    expect(copiedSettings(parse(`${BASE}session: { workers: 3 }\nreclone: { keep_old: false }`))).toEqual({});
  });

  it('keep their values', () => {
    const member = parse(`${BASE}
listen: { proxy_protocol_from: [10.0.0.9, 10.1.0.0/24] }
access: [{ users: ['*'], addresses: [10.0.0.0/8], action: allow, max_connections_per_user: 5 }, { action: reject }]
session: { max_input: 1500kB, retry_buffer: 0B, statement_retries: 0, unlisted_clients: refuse }
heartbeat: { timeout: 2500ms }
reads: { level: strict, outside_cluster: refuse }
retention: { wal: 100GB, time: 72h }
lease: { enabled: false }
type_oids: local`);
    const settings = copiedSettings(member);
    expect(settings).toMatchObject({ 'retention.wal': '100GB', 'retention.time': '72h' });
    expect(join(settings).config).toEqual(member);
    expect(differingSettings(member, settings)).toEqual([]);
  });

  it('never include a command or an unknown setting', () => {
    const settings = { 'reclone.start': 'true', 'reads.unknown': 1 };
    expect(join(settings).config).toEqual(parse(BASE));
    expect(differingSettings(parse(BASE), settings)).toEqual(Object.keys(settings));
  });

  it.each(['require-tls', 'require-certificate'])('reject clients if %s cannot be enforced', (action) => {
    const { config, output } = join({ access: [{ users: ['admin'], action }, { action: 'allow' }] });
    expect(config.access).toEqual([{ users: ['admin'], action: 'reject' }, { action: 'allow' }]);
    expect(output).toContain(`change the action to ${action}`);
  });
});
