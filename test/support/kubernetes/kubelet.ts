import { execFileSync } from 'node:child_process';
import { chownSync, existsSync, mkdirSync, mkdtempSync, renameSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import type { Host, Site } from '../hosts.ts';
import { waitFor } from '../wait-for.ts';
import { Container } from './container.ts';
import { postgresImage, proxyImage, type Image } from './images.ts';
import { containersOf, podOf, type ContainerSpec, type PodSpec, type Resource, type VolumeSpec } from './manifests.ts';

export interface Pod {
  readonly spec: PodSpec;
  readonly host: Host;
  readonly containers: Map<string, Container>;
  /** The directory of the volumes that end with the pod. */
  readonly directory: string;
}

/**
 * Runs the pods of Kubernetes manifests without a container engine. Each start of a pod gets a new address. Unlike
 * Kubernetes, it restarts only a sidecar that has exited with status 0, so a container that fails makes a test fail.
 */
export class Kubelet {
  readonly pods = new Map<string, Pod>();
  readonly #site: Site;
  readonly #bin: string;
  readonly #images: Readonly<Record<'postgres' | 'proxy', Image>>;
  readonly #resources = new Map<string, Resource>();
  readonly #addresses = new Map<string, string>();
  readonly #ending = new Set<Host>();

  /** `bin` has the programs of PostgreSQL 18. */
  constructor(site: Site, bin: string) {
    this.#site = site;
    this.#bin = bin;
    this.#images = {
      postgres: postgresImage(join(site.dir, 'postgres-image'), bin),
      proxy: proxyImage(join(site.dir, 'proxy-image'), bin),
    };
    this.name('localhost', '127.0.0.1');
  }

  /** Stores resources, and updates the files of Secrets and ConfigMaps in the running pods. */
  apply(resources: readonly Resource[]): void {
    for (const resource of resources) this.#resources.set(`${resource.kind}/${resource.metadata.name}`, resource);
    for (const { spec, directory } of this.pods.values())
      for (const volume of spec.volumes) if (!volume.persistentVolumeClaim) this.#volume(volume, directory, spec);
  }

  get(kind: string, name: string): Resource {
    const resource = this.#resources.get(`${kind}/${name}`);
    if (resource === undefined) throw new Error(`there is no ${kind} ${name}`);
    return resource;
  }

  /** Makes a host name resolve to an address in all containers, or to none. */
  name(name: string, address: string | undefined): void {
    if (address === undefined) this.#addresses.delete(name);
    else this.#addresses.set(name, address);
    writeFileSync(this.#hosts, [...this.#addresses].map(([one, at]) => `${at} ${one}\n`).join(''));
  }

  get #hosts(): string {
    return join(this.#site.dir, 'hosts');
  }

  /** Returns the directory of a persistent volume claim. */
  claim(name: string): string {
    return join(this.#site.dir, 'claims', name);
  }

  /** Starts a pod of a StatefulSet. */
  async start(set: string, ordinal: number): Promise<void> {
    const resource = this.get('StatefulSet', set);
    const { serviceName, volumeClaimTemplates = [] } = resource.spec!;
    const name = `${set}-${ordinal}`;
    const spec = podOf(resource)!;
    const claims = volumeClaimTemplates.map(({ metadata }) => ({
      name: metadata.name,
      persistentVolumeClaim: { claimName: `${metadata.name}-${name}` },
    }));
    await this.#run(name, { ...spec, volumes: [...spec.volumes, ...claims] }, `${name}.${serviceName}`);
  }

  /** Starts the pod of a Deployment, which the Service of the same name selects. */
  async deploy(name: string): Promise<Container> {
    const { spec, containers } = await this.#run(name, podOf(this.get('Deployment', name))!, name);
    return containers.get(spec.containers[0].name)!;
  }

  /** Runs the pod of a Job or CronJob, and returns its output. Rejects with that output if it fails. */
  async runJob(kind: string, name: string, env: Record<string, string> = {}): Promise<string> {
    const spec = podOf(this.get(kind, name))!;
    const overrides = Object.entries(env).map(([variable, value]) => ({ name: variable, value }));
    const containers = spec.containers.map((one) => ({ ...one, env: [...(one.env ?? []), ...overrides] }));
    const pod = await this.#run(name, { ...spec, containers });
    try {
      return await succeeded(pod.containers.get(containers[0].name)!);
    } finally {
      await this.delete(name);
    }
  }

  /** Stops a pod's containers in reverse order, each with its image's signal. Returns their exit statuses. */
  async delete(name: string, { kill = false } = {}): Promise<(number | null)[]> {
    const { spec, host, containers } = this.pods.get(name)!;
    const statuses = [];
    this.#ending.add(host);
    for (const { name: container, image } of containersOf(spec).reverse()) {
      const signal = isPostgres(image) ? 'SIGINT' : 'SIGTERM';
      statuses.push((await containers.get(container)?.stop(kill ? 'SIGKILL' : signal)) ?? null);
    }
    for (const [known, address] of this.#addresses) if (address === host.address) this.name(known, undefined);
    await host.switchOff();
    this.pods.delete(name);
    return statuses;
  }

  /** The end of every container's output, for the message of a failed test. */
  get logs(): string {
    return [...this.pods]
      .flatMap(([pod, { containers }]) =>
        [...containers].map(([name, { output }]) => `--- ${pod}/${name}\n${output.slice(-2000)}`),
      )
      .join('\n');
  }

  async #run(name: string, spec: PodSpec, hostName?: string): Promise<Pod> {
    const directory = mkdtempSync(join(this.#site.dir, `${name}-`));
    const pod: Pod = { spec, host: await this.#site.add(), containers: new Map(), directory };
    this.pods.set(name, pod);
    if (hostName !== undefined) this.name(hostName, pod.host.address);
    const volumes = new Map(spec.volumes.map((one) => [one.name, this.#volume(one, directory, spec)]));
    for (const one of containersOf(spec)) {
      const launch = (): Container => {
        const started = this.#container(name, pod, one, volumes);
        pod.containers.set(one.name, started);
        void started.ended.then((status) => {
          if (status === 0 && one.restartPolicy === 'Always' && !this.#ending.has(pod.host)) launch();
        });
        return started;
      };
      const container = launch();
      if (spec.containers.includes(one)) continue;
      if (one.restartPolicy !== 'Always') await succeeded(container);
      else await waitFor(`${name}/${one.name} starts`, () => container.exec(...one.startupProbe!.exec.command));
    }
    return pod;
  }

  #container(hostname: string, pod: Pod, spec: ContainerSpec, volumes: ReadonlyMap<string, Volume>): Container {
    const image = this.#images[isPostgres(spec.image) ? 'postgres' : 'proxy'];
    const mounts = spec.volumeMounts.map(({ name, mountPath, readOnly = false }) => {
      const { path, isReadOnly } = volumes.get(name)!;
      return `${path}:${mountPath}:${readOnly || isReadOnly ? 'ro' : 'rw'}`;
    });
    const installation = dirname(this.#bin);
    const variables = [
      ...(spec.envFrom ?? []).flatMap(({ configMapRef }) =>
        Object.entries(this.get('ConfigMap', configMapRef.name).data!),
      ),
      ...(spec.env ?? []).map(({ name, value }) => [name, value] as const),
    ];
    return new Container({
      pod: pod.host.pid,
      root: mkdtempSync(join(this.#site.dir, 'root-')),
      image: image.directory,
      hostname,
      user: pod.spec.securityContext.runAsUser,
      group: pod.spec.securityContext.runAsGroup,
      mounts: [...mounts, `${this.#hosts}:/etc/hosts:ro`, `${installation}:${installation}:ro`],
      env: { ...image.env, HOME: '/', HOSTNAME: hostname, ...Object.fromEntries(variables) },
      command: spec.command,
    });
  }

  #volume({ name, configMap, secret, persistentVolumeClaim }: VolumeSpec, pod: string, spec: PodSpec): Volume {
    const { fsGroup } = spec.securityContext;
    const path = persistentVolumeClaim ? this.claim(persistentVolumeClaim.claimName) : join(pod, name);
    mkdirSync(path, { recursive: true });
    const source = secret ? this.get('Secret', secret.secretName) : configMap && this.get('ConfigMap', configMap.name);
    for (const [key, text] of Object.entries(source?.data ?? {})) {
      const next = join(path, '..next');
      writeFileSync(next, text, { encoding: secret ? 'base64' : 'utf8', mode: secret?.defaultMode ?? 0o644 });
      chownSync(next, 0, fsGroup);
      renameSync(next, join(path, key));
    }
    const claim = this.#resources.get(`PersistentVolumeClaim/${persistentVolumeClaim?.claimName}`);
    const isShared = claim?.spec?.accessModes?.includes('ReadWriteMany') === true;
    // This is fsGroupChangePolicy OnRootMismatch, under the default fsGroupPolicy of a storage driver.
    if (source === undefined && !isShared && statSync(path).gid !== fsGroup) {
      execFileSync('chgrp', ['-R', String(fsGroup), path]);
      execFileSync('chmod', ['-R', 'g+rwX', path]);
      execFileSync('find', [path, '-type', 'd', '-exec', 'chmod', 'g+s', '{}', '+']);
    }
    return { path, isReadOnly: source !== undefined };
  }

  deleteClaim(name: string): void {
    if (!existsSync(this.claim(name))) throw new Error(`there is no claim ${name}`);
    rmSync(this.claim(name), { recursive: true });
  }
}

interface Volume {
  readonly path: string;
  readonly isReadOnly: boolean;
}

const isPostgres = (image: string): boolean => image.startsWith('postgres:');

async function succeeded(container: Container): Promise<string> {
  await waitFor('the container ends', () => !container.isRunning, { describe: () => container.output });
  const status = await container.ended;
  if (status !== 0) throw new Error(`the container has ended with status ${status}: ${container.output}`);
  return container.output;
}
