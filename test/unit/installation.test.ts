import { execFileSync } from 'node:child_process';
import { existsSync, readFileSync } from 'node:fs';
import { describe, expect, it, onTestFinished } from 'vitest';
import { parse, parseAllDocuments } from 'yaml';
import { Metrics } from '../../src/admin/metrics.ts';
import { parseConfig } from '../../src/config/load.ts';
import { configSchema } from '../../src/config/schema.ts';
import { makeTempDir, removeTempDir } from '../support/temp-dir.ts';
import { requiredResources } from '../../src/config/required-resources.ts';

const path = (file: string): URL => new URL(`../../${file}`, import.meta.url);
const read = (file: string): string => readFileSync(path(file), 'utf8');

interface Service {
  readonly volumes?: readonly string[];
  readonly environment?: Readonly<Record<string, string>>;
}
const compose = parse(read('docker/compose.yaml'), { merge: true }) as { services: Record<string, Service> };
const nodes = [1, 2, 3].map((node) => ({
  node,
  config: parseConfig(read(`docker/node${node}.yaml`), 'docker/x.yaml'),
}));

describe('docker/', () => {
  it('asks for metrics and labels that exist', async () => {
    const metrics = await new Metrics().registry.getMetricsAsJSON();
    const known = metrics.flatMap(({ name, type }) =>
      String(type) === 'histogram' ? [`${name}_bucket`, `${name}_sum`, `${name}_count`] : [name],
    );
    const used = read('docker/grafana/dashboard.json').match(/pgmm_\w+/g) ?? [];
    expect(used.length).toBeGreaterThan(15);
    expect(used.filter((name) => !known.includes(name))).toEqual([]);
  });

  it('has configurations that differ in their node only, for services that exist', () => {
    for (const { node, config } of nodes) {
      const { password } = config.postgres;
      expect(config).toEqual({ ...nodes[0].config, node, postgres: { ...config.postgres, host: `postgres${node}` } });
      expect(compose.services[config.postgres.host].environment).toEqual({
        POSTGRES_DB: config.databases[0],
        POSTGRES_PASSWORD: password,
      });
      const { peer } = config.nodes[node - 1];
      expect(compose.services[peer.host].volumes).toContain(`./node${node}.yaml:/etc/pgmm/pgmm.yaml:ro`);
      expect(read('docker/prometheus/prometheus.yml')).toContain(`'${peer.host}:${config.admin.port}'`);
    }
  });

  it('mounts files that exist', () => {
    const files = Object.values(compose.services).flatMap(({ volumes = [] }) =>
      volumes.filter((volume) => volume.startsWith('./')).map((volume) => volume.split(':')[0]),
    );
    expect(files.length).toBeGreaterThan(5);
    expect(files.filter((file) => !existsSync(path(`docker/${file}`)))).toEqual([]);
  });
});

const SERVER_SETTINGS = ['docker/compose.yaml', 'packaging/kubernetes/config/postgresql.conf'];

it.each(SERVER_SETTINGS)('%s has room for five more databases', (file) => {
  const need = requiredResources(nodes[0].config, 5);
  const limits = {
    connections: need.connections + 10,
    prepared_transactions: need.preparedTransactionsAtMost,
    replication_slots: need.replicationSlots,
    wal_senders: need.walSenders,
    active_replication_origins: need.replicationOrigins,
  };
  for (const [name, least] of Object.entries(limits))
    expect(Number(new RegExp(`max_${name} ?= ?(\\d+)`).exec(read(file))?.[1]), name).toBeGreaterThanOrEqual(least);
});

it('pins each dependency to the tested version, and bundles all that have no native code', () => {
  type Versions = Record<string, string>;
  const { dependencies, optionalDependencies, bundleDependencies } = JSON.parse(read('package.json')) as {
    dependencies: Versions;
    optionalDependencies: Versions;
    bundleDependencies: string[];
  };
  const { packages } = JSON.parse(read('package-lock.json')) as { packages: Record<string, { version: string }> };
  for (const [name, version] of Object.entries({ ...dependencies, ...optionalDependencies }))
    expect(version, name).toBe(packages[`node_modules/${name}`].version);
  const unbundled = Object.keys(dependencies).filter((name) => !bundleDependencies.includes(name));
  expect(unbundled).toEqual(['msgpackr', 'net-keepalive']);
});

interface Manifest {
  kind: string;
  metadata: { name: string };
  spec: { replicas: number; serviceName: string };
}

it('has a Kubernetes manifest whose configuration names the pods', () => {
  const objects = parseAllDocuments(read('packaging/kubernetes/pgmm.yaml')).map((one) => one.toJS() as Manifest);
  const { metadata, spec } = objects.find(({ kind }) => kind === 'StatefulSet')!;
  // The files of the Secrets exist only in a pod. The schema accepts any path.
  const { nodes: named } = configSchema.parse(parse(`node: 1\n${read('packaging/kubernetes/config/common.yaml')}`));
  const pods = Array.from({ length: spec.replicas }, (_, at) => `${metadata.name}-${at}.${spec.serviceName}`);
  expect(named.map(({ peer }) => peer.host)).toEqual(pods);
});

it.runIf(process.platform === 'linux')("keeps a pod's edited configuration until the common settings change", () => {
  const cwd = makeTempDir('pod');
  onTestFinished(() => removeTempDir(cwd));
  const functions = read('packaging/kubernetes/config/functions.sh').replaceAll(/\/etc\/pgmm|\/config(?=\/)/g, cwd);
  const start = (before: string): string =>
    execFileSync('bash', ['--norc', '-c', `${before}\n${functions}\nwrite_config 2; cat pgmm.yaml`], {
      cwd,
      encoding: 'utf8',
    });
  expect(start('echo first >common.yaml')).toMatch(/^node: 2\npostgres: .*\nfirst\n$/);
  expect(start('echo edited >pgmm.yaml')).toBe('edited\n');
  expect(start('echo second >common.yaml')).toMatch(/^node: 2\npostgres: .*\nsecond\n$/);
});

describe('docs', () => {
  const pages = ['README.md', 'docs/how-to/install-from-npm.md'];

  it.each(pages)('%s names the versions of Node.js that package.json asks for', (page) => {
    const { engines } = JSON.parse(read('package.json')) as { engines: { node: string } };
    const versions = engines.node.match(/\d+\.\d+/g)?.map((version) => version.replace('.0', ''));
    const named = /Node\.js\S* (\d[\d., or]*\d) or newer/.exec(read(page))?.[1];
    expect(named?.split(/, (?:or )?| or /)).toEqual(versions);
  });
});
