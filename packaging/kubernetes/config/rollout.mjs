/**
 * Replaces the outdated pods of the StatefulSet, one at a time. Kubernetes' own rolling update would delete a ready pod
 * while another one is unready. An eviction, unlike a deletion, is refused if it violates the disruption budget.
 */
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { request } from 'node:https';
import { text } from 'node:stream/consumers';
import { setTimeout as sleep } from 'node:timers/promises';

const [account, seconds] = process.argv.slice(2);
const read = (name) => readFileSync(`${account}/${name}`, 'utf8');
const namespace = `namespaces/${read('namespace')}`;

async function call(path, body) {
  const sent = request({
    host: process.env.KUBERNETES_SERVICE_HOST,
    port: process.env.KUBERNETES_SERVICE_PORT,
    path,
    method: body === undefined ? 'GET' : 'POST',
    ca: read('ca.crt'),
    // The kubelet renews the token.
    headers: { authorization: `Bearer ${read('token')}`, 'content-type': 'application/json' },
    signal: AbortSignal.timeout(30_000),
  }).end(JSON.stringify(body));
  const [response] = await once(sent, 'response');
  const answer = JSON.parse(await text(response));
  if (response.statusCode >= 300) throw new Error(`${path}: ${answer.message}`);
  return answer;
}

const isReady = (pod) => pod.status.conditions?.some(({ type, status }) => type === 'Ready' && status === 'True');

async function step() {
  const { metadata, spec, status } = await call(`/apis/apps/v1/${namespace}/statefulsets/pgmm`);
  const { items: pods } = await call(`/api/v1/${namespace}/pods?labelSelector=app%3Dpgmm`);
  if (status.observedGeneration !== metadata.generation) return 'waiting for the StatefulSet controller';
  const outdated = pods.filter((pod) => pod.metadata.labels['controller-revision-hash'] !== status.updateRevision);
  if (outdated.length === 0) return 'all pods are up to date';
  if (pods.some((pod) => pod.metadata.deletionTimestamp)) return 'waiting for a pod to end';
  // A pod is available when it has been ready for minReadySeconds.
  const areAvailable = pods.filter(isReady).length === spec.replicas && status.availableReplicas === spec.replicas;
  // An unready pod goes first, because the change may be what repairs it.
  const next = areAvailable ? outdated.at(-1) : outdated.find((pod) => !isReady(pod));
  if (next === undefined) return 'waiting until all pods are available';
  const { name, uid } = next.metadata;
  await call(`/api/v1/${namespace}/pods/${name}/eviction`, {
    apiVersion: 'policy/v1',
    kind: 'Eviction',
    metadata: { name },
    deleteOptions: { preconditions: { uid } },
  });
  return `evicted ${name}`;
}

// Process 1 gets only the signals that it handles.
process.on('SIGTERM', () => process.exit());
for (let printed; ; await sleep(1000 * Number(seconds))) {
  const line = await step().catch((error) => error.message);
  if (line !== printed) console.log((printed = line));
}
