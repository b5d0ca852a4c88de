import { describe, expect, it } from 'vitest';
import { parse } from 'yaml';
import { addressesOf } from '../../../src/cli/init/addresses.ts';
import { configText } from '../../../src/cli/init/config-text.ts';
import { parseConfig } from '../../../src/config/load.ts';
import { exampleConfig, read } from '../docs/pages.ts';

const FILE = 'config.example.yaml';

/** The settings that a parsed file gives, such as `nodes[].id`. */
function settingsIn(value: unknown, name = ''): string[] {
  if (Array.isArray(value)) {
    return [
      ...new Set(value.flatMap((element) => settingsIn(element, typeof element === 'object' ? `${name}[]` : name))),
    ];
  }
  if (typeof value !== 'object' || value === null) return [name];
  return Object.entries(value).flatMap(([key, inner]) => settingsIn(inner, name === '' ? key : `${name}.${key}`));
}

describe('config.example.yaml', () => {
  it('does not load until its secret is replaced', () => {
    expect(() => parseConfig(read(FILE), FILE)).toThrow('at least 16 characters');
  });

  it('has the default values, except for the databases, the admin port and the log', () => {
    const { node, cluster, nodes, databases, admin, log } = parse(exampleConfig()) as Record<string, unknown>;
    const chosen = JSON.stringify({ node, cluster, nodes, databases, admin, log });
    expect(parseConfig(exampleConfig(), FILE)).toEqual(parseConfig(chosen, FILE));
  });

  it('has the settings that "pgmm init" writes', () => {
    const { node, cluster, dataDir, databases, postgres, admin, session } = parseConfig(exampleConfig(), FILE);
    const own = addressesOf('10.0.0.1', 6432);
    const written = configText({
      node,
      cluster: cluster.name,
      secret: cluster.secret,
      dataDir,
      databases,
      own,
      postgres: { host: postgres.host, port: postgres.port, user: postgres.user },
      passwordFile: undefined,
      peerTls: undefined,
      poolTimes: session,
      admin: { access: admin.access },
      nodes: [{ id: node, peer: own.peer, postgres: { host: own.peer.host, port: 5432 }, client: own.client }],
    });
    expect(settingsIn(parse(read(FILE))).sort()).toEqual(settingsIn(parse(written)).sort());
    expect(parseConfig(written, FILE).session).toEqual(session);
  });
});
