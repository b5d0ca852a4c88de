/** Runs the manifests' rollout.mjs against a mock of the Kubernetes API. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { copyFileSync, readFileSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:https';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';
import { afterAll, beforeAll, expect, it, onTestFinished } from 'vitest';
import { TestAuthority, type CertificateFiles } from '../support/certificates.ts';
import { makeTempDir, removeTempDir } from '../support/temp-dir.ts';

const folder = makeTempDir('rollout');
let files: CertificateFiles;

beforeAll(async () => {
  const authority = await TestAuthority.create(folder, 'authority');
  files = await authority.issue('127.0.0.1');
  copyFileSync(authority.file, join(folder, 'ca.crt'));
  writeFileSync(join(folder, 'namespace'), 'shop');
  writeFileSync(join(folder, 'token'), 'token');
});
afterAll(() => removeTempDir(folder));

/** Each pod is described by words. Returns the script's first line, and the pods that it has asked to evict. */
async function rollOut(pods: readonly string[], { isRefused = false, observedGeneration = 2 } = {}) {
  const items = pods.map((words, at) => ({
    metadata: {
      name: `pgmm-${at}`,
      labels: { 'controller-revision-hash': words.includes('old') ? 'old' : 'new' },
      deletionTimestamp: words.includes('ending') ? '2030-01-01T00:00:00Z' : undefined,
    },
    status: { conditions: [{ type: 'Ready', status: words.includes('unready') ? 'False' : 'True' }] },
  }));
  const availableReplicas = pods.filter((words) => !/unready|young/.test(words)).length;
  const status = { observedGeneration, updateRevision: 'new', availableReplicas };
  const answers: Record<string, object> = {
    '/apis/apps/v1/namespaces/shop/statefulsets/pgmm': { metadata: { generation: 2 }, spec: { replicas: 3 }, status },
    '/api/v1/namespaces/shop/pods?labelSelector=app%3Dpgmm': { items },
  };
  const evicted: string[] = [];
  const server = createServer({ cert: readFileSync(files.cert), key: readFileSync(files.key) }, ({ url }, response) => {
    const pod = /pods\/(.*)\/eviction$/.exec(url!)?.[1];
    if (pod !== undefined) evicted.push(pod);
    response.statusCode = pod !== undefined && isRefused ? 429 : 200;
    response.end(JSON.stringify(answers[url!] ?? { message: 'the budget' }));
  }).listen(0, '127.0.0.1');
  await once(server, 'listening');
  const port = String((server.address() as AddressInfo).port);
  const script = spawn(process.execPath, ['packaging/kubernetes/config/rollout.mjs', folder, '600'], {
    env: { KUBERNETES_SERVICE_HOST: '127.0.0.1', KUBERNETES_SERVICE_PORT: port },
    stdio: ['ignore', 'pipe', 'inherit'],
  });
  onTestFinished(() => {
    script.kill();
    server.close();
  });
  return { line: String((await once(script.stdout, 'data'))[0]).trim(), evicted };
}

it.each([
  [['old', 'old', 'old'], 'pgmm-2'],
  [['old', 'old', 'new'], 'pgmm-1'],
  [['old unready', 'old', 'old'], 'pgmm-0'],
  [['new', 'old unready', 'old'], 'pgmm-1'],
])('of %j evicts %s', async (pods, pod) => {
  expect(await rollOut(pods)).toEqual({ line: `evicted ${pod}`, evicted: [pod] });
});

it.each([
  [['new', 'new', 'new'], 'all pods are up to date'],
  [['new unready', 'old', 'old'], 'waiting until all pods are available'],
  [['old', 'old', 'new young'], 'waiting until all pods are available'],
  [['old', 'old'], 'waiting until all pods are available'],
  [['old', 'old', 'old ending'], 'waiting for a pod to end'],
])('of %j evicts none', async (pods, line) => {
  expect(await rollOut(pods)).toEqual({ line, evicted: [] });
});

it('does not trust a status that is older than the StatefulSet', async () => {
  const line = 'waiting for the StatefulSet controller';
  expect(await rollOut(['old', 'old', 'old'], { observedGeneration: 1 })).toEqual({ line, evicted: [] });
});

it('reports a refused eviction', async () => {
  expect((await rollOut(['old', 'old', 'old'], { isRefused: true })).line).toContain('pgmm-2/eviction: the budget');
});
