/** Follows docs/tools/kubernetes.md, with the manifests' commands in namespaces. */
import { execFileSync, spawn, type ChildProcess } from 'node:child_process';
import { X509Certificate } from 'node:crypto';
import { once } from 'node:events';
import {
  appendFileSync,
  chownSync,
  existsSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs';
import { join, resolve } from 'node:path';
import { afterAll, beforeAll, beforeEach, describe, expect, it } from 'vitest';
import { parse, stringify } from 'yaml';
import { canHaveHosts, Site } from '../support/hosts.ts';
import { Kubelet } from '../support/kubernetes/kubelet.ts';
import { containersOf, kustomize, podOf } from '../support/kubernetes/manifests.ts';
import { has } from '../support/programs.ts';
import { waitFor } from '../support/wait-for.ts';
import { blocksOf, read } from '../unit/docs/pages.ts';

const BIN = process.env['PGMM_TEST_POSTGRES_BIN'] ?? '';
const ORDINALS = [0, 1, 2];
const block = (language: string, words: string): string =>
  blocksOf('docs/tools/kubernetes.md', language).find((text) => text.includes(words))!;

describe.runIf(has('kubectl'))('the manifests', () => {
  it.each([
    ['.', 5],
    ['restore', 3],
  ])('in %s follow the restricted policy, name versions, and request resources', (directory, count) => {
    const { version } = JSON.parse(read('package.json')) as { version: string };
    expect(read('packaging/kubernetes/router.yaml')).toContain(`image: pg-multimaster:${version}\n`);
    const pods = kustomize(join('packaging/kubernetes', directory)).flatMap((resource) => podOf(resource) ?? []);
    expect(pods).toHaveLength(count);
    for (const pod of pods) {
      expect(pod.securityContext).toMatchObject({ runAsNonRoot: true, seccompProfile: { type: 'RuntimeDefault' } });
      for (const volume of pod.volumes)
        expect(Object.keys(volume).sort().join()).toMatch(/^((configMap|emptyDir),name|name,(secret|persistent\w+))$/);
      for (const { image, securityContext, resources } of containersOf(pod)) {
        expect(['postgres:18', `pg-multimaster:${version}`]).toContain(image);
        const capabilities = { drop: ['ALL'] };
        expect(securityContext).toEqual({
          allowPrivilegeEscalation: false,
          capabilities,
          readOnlyRootFilesystem: true,
        });
        expect(Object.keys(resources.requests)).toEqual(['cpu', 'memory']);
      }
    }
  });

  it('start all pods at once, and leave their replacement to evictions', () => {
    const resources = kustomize('packaging/kubernetes');
    expect(resources.filter(({ kind }) => ['StatefulSet', 'PodDisruptionBudget'].includes(kind))).toMatchObject([
      { spec: { podManagementPolicy: 'Parallel', updateStrategy: { type: 'OnDelete', rollingUpdate: null } } },
      { spec: { maxUnavailable: 1 } },
    ]);
  });

  it('restore on three machines, in pods that have the label of the manual', () => {
    const labels = { app: /kubectl logs -l app=([\w-]+)/.exec(read('docs/tools/kubernetes.md'))![1] };
    const rule = { topologyKey: 'kubernetes.io/hostname', labelSelector: { matchLabels: labels } };
    const affinity = { podAntiAffinity: { requiredDuringSchedulingIgnoredDuringExecution: [rule] } };
    const job = { spec: { template: { metadata: { labels }, spec: { affinity } } } };
    expect(kustomize('packaging/kubernetes/restore')).toMatchObject([job, job, job]);
  });

  it("have a PodMonitor for the proxies' admin port", () => {
    const labels = { app: 'pgmm' };
    const ports = expect.arrayContaining([{ name: 'admin', containerPort: 6434 }]) as unknown;
    expect(kustomize('packaging/kubernetes').find(({ kind }) => kind === 'StatefulSet')).toMatchObject({
      spec: { template: { metadata: { labels }, spec: { containers: [{ ports }] } } },
    });
    const spec = { selector: { matchLabels: labels }, jobLabel: 'app', podMetricsEndpoints: [{ port: 'admin' }] };
    expect(kustomize('packaging/kubernetes/monitoring')).toMatchObject([{ kind: 'PodMonitor', spec }]);
  });
});

const canRun = canHaveHosts && has('kubectl') && existsSync(join(BIN, 'pg_dump'));

describe.runIf(canRun)('three pods', () => {
  let site: Site;
  let kubelet: Kubelet;
  let service: ChildProcess | undefined;
  let overlay: string;
  let backup: string;

  const proxy = (ordinal: number) => kubelet.pods.get(`pgmm-${ordinal}`)!.containers.get('pgmm')!;
  const address = (ordinal: number) => kubelet.pods.get(`pgmm-${ordinal}`)!.host.address;
  const start = (...ordinals: number[]) => Promise.all(ordinals.map((ordinal) => kubelet.start('pgmm', ordinal)));
  const stopAll = () => Promise.all(ORDINALS.map((ordinal) => kubelet.delete(`pgmm-${ordinal}`)));

  /** Runs SQL as the application, through one pod. */
  async function ask(ordinal: number, sql: string, sslmode = 'verify-full'): Promise<string> {
    const server = `host=pgmm hostaddr=${address(ordinal)} port=6432 sslmode=${sslmode} sslrootcert=${overlay}/ca.crt`;
    const psql = `PGPASSWORD=$(<${overlay}/role-password) psql -qAtX -v ON_ERROR_STOP=1 '${server}' app`;
    return (await site.client.run(`PGDATABASE=app ${psql} <<'END'\n${sql}\nEND`)).trim();
  }
  const names = (ordinal: number) => ask(ordinal, `SELECT string_agg(name, ' ' ORDER BY at) FROM events`);
  const record = (ordinal: number, name: string) => ask(ordinal, `INSERT INTO events (name) VALUES ('${name}')`);

  async function untilReady(ordinals = ORDINALS): Promise<void> {
    for (const ordinal of ordinals) {
      const { readinessProbe, livenessProbe } = kubelet.pods.get(`pgmm-${ordinal}`)!.spec.containers[0];
      const { port, path } = readinessProbe!.httpGet;
      const isReady = () => site.client.run(`curl -fsS http://${address(ordinal)}:${port}${path}`).then(() => true);
      await waitFor(`pgmm-${ordinal} is ready`, async () => !proxy(ordinal).isRunning || (await isReady()));
      await proxy(ordinal).exec(...livenessProbe!.exec.command);
    }
  }

  async function restart(ordinal: number): Promise<void> {
    await kubelet.delete(`pgmm-${ordinal}`);
    await start(ordinal);
    await untilReady();
  }

  async function lose(ordinal: number, volumes: readonly string[]): Promise<void> {
    await kubelet.delete(`pgmm-${ordinal}`, { kill: true });
    for (const volume of volumes) kubelet.deleteClaim(`${volume}-pgmm-${ordinal}`);
  }

  /** Forwards the Service's port to a pod. */
  async function serve(ordinal: number): Promise<void> {
    const [{ port, targetPort }] = kubelet.get('Service', 'pgmm').spec!.ports!;
    const forwarder = [process.execPath, 'test/support/forwarder.ts'];
    const ends = ['0.0.0.0', port, address(ordinal), targetPort].map(String);
    service = spawn('nsenter', ['--target', site.client.pid, '--net', ...forwarder, ...ends]);
    await once(service.stdout!, 'data');
    kubelet.name('pgmm', site.client.address);
  }

  async function takeBackup(keep: number): Promise<string> {
    return /set BACKUP to (\S+)/.exec(await kubelet.runJob('CronJob', 'pgmm-backup', { KEEP: String(keep) }))![1];
  }

  function applyRestore(name: string, target: string): void {
    const text = block('yaml', 'BACKUP=').replace(/BACKUP=.*\]/, `BACKUP=${name}, TARGET=${target}]`);
    writeFileSync(join(site.dir, 'restore/kustomization.yaml'), text);
    kubelet.apply(kustomize(join(site.dir, 'restore')));
  }

  async function restore(name: string, target: string): Promise<void> {
    applyRestore(name, target);
    const logs = await Promise.all(ORDINALS.map((ordinal) => kubelet.runJob('Job', `pgmm-restore-${ordinal}`)));
    const clusters = new Set(logs.map((log) => /is restored .* as cluster "(.*)"/.exec(log)![1]));
    expect(clusters.size).toBe(1);
    applyCluster({ name: [...clusters][0] });
    await start(...ORDINALS);
    await untilReady();
  }

  /** Applies a common.yaml with other settings of `cluster`, in which only the given pods are nodes. */
  function applyCluster(cluster: object, ordinals = ORDINALS): void {
    const common = parse(read('packaging/kubernetes/config/common.yaml')) as { cluster: object; nodes: object[] };
    if (!existsSync(join(overlay, 'common.yaml')))
      appendFileSync(join(overlay, 'kustomization.yaml'), block('yaml', 'behavior: merge'));
    const changes = { cluster: { ...common.cluster, ...cluster }, nodes: ordinals.map((one) => common.nodes[one]) };
    writeFileSync(join(overlay, 'common.yaml'), stringify({ ...common, ...changes }));
    kubelet.apply(kustomize(overlay));
  }

  beforeAll(async () => {
    site = await Site.create();
    overlay = join(site.dir, 'overlay');
    for (const directory of [overlay, join(site.dir, 'restore')]) mkdirSync(directory);
    symlinkSync(resolve('.'), join(site.dir, 'pg-multimaster'));
    execFileSync('bash', ['--norc', '-c', block('sh', 'openssl req')], { cwd: overlay, stdio: 'pipe' });
    writeFileSync(join(overlay, 'kustomization.yaml'), block('yaml', 'secretGenerator'));
    kubelet = new Kubelet(site, BIN);
    kubelet.apply(kustomize(overlay));
  });

  beforeEach(({ onTestFailed }) => onTestFailed(() => console.log(kubelet.logs)));

  afterAll(async () => {
    service?.kill();
    for (const name of kubelet.pods.keys()) await kubelet.delete(name, { kill: true });
    await site.remove();
  });

  it('form a cluster once the archive is writable, as process 1 and not as root', async () => {
    const refused = await kubelet.deploy('pgmm-archive');
    expect(await refused.ended).toBe(1);
    expect(refused.output).toContain('user 999 cannot write to the volume pgmm-backup');
    await kubelet.delete('pgmm-archive');
    const started = start(...ORDINALS);
    await waitFor('pgmm-0 waits', () => kubelet.logs.includes('waiting for the WAL archive'));
    chownSync(kubelet.claim('pgmm-backup'), 999, 999);
    await kubelet.deploy('pgmm-archive');
    await started;
    await untilReady();
    expect(await proxy(0).exec('cat', '/proc/1/status', '/proc/1/cmdline')).toMatch(/Uid:\t999\t.*pgmm\0run/s);
    expect(await proxy(1).exec('pgmm', 'status')).toContain('accepts writes');
    await proxy(2).exec('pgmm', 'check');
  });

  it('get an ordinary role, which needs TLS', async () => {
    await serve(1);
    // The second run finds the role.
    for (let run = 0; run < 2; run++) await kubelet.runJob('Job', 'pgmm-role');
    await ask(0, 'CREATE TABLE events (id serial PRIMARY KEY, name text, at timestamptz DEFAULT clock_timestamp())');
    await record(1, 'first');
    expect(await names(2)).toBe('first');
    expect(await ask(2, 'SHOW is_superuser')).toBe('off');
    await expect(ask(2, 'SELECT', 'disable')).rejects.toThrow(/TLS|SSL/);
  });

  // The traps stay for all later tests.
  it("run no code of the database's owner, whatever its settings", async () => {
    const trap = `LANGUAGE plpgsql AS $$ BEGIN RAISE 'the owner''s code has run as %', session_user; END $$`;
    await ask(
      0,
      `CREATE FUNCTION pg_control_system(OUT system_identifier bigint) ${trap};
      CREATE FUNCTION to_regclass(text) RETURNS regclass ${trap};
      CREATE VIEW pg_roles AS SELECT public.pg_control_system()::text::name AS rolname;
      ALTER DATABASE app SET search_path = public, pg_catalog;
      SELECT format('ALTER DATABASE app SET role = %I', current_user) \\gexec`,
    );
    await kubelet.runJob('Job', 'pgmm-role');
    await restart(2);
    await ask(2, 'ALTER DATABASE app RESET role');
  });

  it('serve their metrics with TLS and the token', async () => {
    const token = (await proxy(0).exec('pgmm', 'token')).trim();
    for (const ordinal of ORDINALS) {
      const curl = `curl -fsS --cacert ${overlay}/ca.crt --resolve pgmm:6434:${address(ordinal)} https://pgmm:6434/metrics`;
      expect(await site.client.run(`${curl} --oauth2-bearer ${token}`)).toMatch(/^pgmm_writable.* 1$/m);
      await expect(site.client.run(curl)).rejects.toThrow('401');
    }
  });

  it('listen on IPv6 too', async () => {
    for (const port of [5432, 6432, 6433, 6434]) await proxy(0).exec('bash', '-c', `: </dev/tcp/::1/${port}`);
  });

  it('are restarted by a command in one of them', async () => {
    const superuser = 'source /config/functions.sh; superuser_psql "host=127.0.0.1 dbname=app" -c "$0"';
    const onAll = (sql: string) => Promise.all(ORDINALS.map((one) => proxy(one).exec('bash', '-c', superuser, sql)));
    await onAll(`ALTER SYSTEM SET shared_preload_libraries = 'pg_stat_statements'`);
    expect(await proxy(1).exec('pgmm', 'restart')).toMatch(/^restarted node \d, \d, \d$/m);
    expect(await onAll('SHOW shared_preload_libraries')).toEqual(ORDINALS.map(() => 'pg_stat_statements\n'));
    await untilReady();
  });

  it('start while the volume of the backups is away, and archive their WAL when it is back', async () => {
    const volume = kubelet.claim('pgmm-backup');
    await kubelet.delete('pgmm-archive');
    renameSync(volume, `${volume}.away`);
    await restart(0);
    expect(existsSync(volume)).toBe(false);
    const archived = proxy(0).exec('pgmm', 'backup', '--point', 'meanwhile');
    await waitFor('archiving fails', () => kubelet.logs.includes('pgmm-archive has not stored'));
    renameSync(`${volume}.away`, volume);
    await kubelet.deploy('pgmm-archive');
    expect(await archived).toContain('is in the WAL archive');
  });

  it('archive a file twice, but never over other contents or without the password', async () => {
    const server = kubelet.pods.get('pgmm-0')!.containers.get('postgres')!;
    const file = '/tmp/000000FF.history';
    const archive = (text: string, name = '20000101T000000Z') =>
      server.exec('bash', '-c', `echo ${text} >${file}; bash /config/archive.sh ${file} /backup/${name}`);
    for (let run = 0; run < 2; run++) await archive('one');
    await expect(archive('two')).rejects.toThrow('exists with other contents');
    await expect(archive('one', 'elsewhere')).rejects.toThrow('expected PUT');
    const url = 'https://pgmm:6436/20000101T000000Z/000000FE.history';
    const curl = ['curl', '-sS', '--cacert', '/tls/ca.crt', '--connect-to', '::pgmm-archive:', '-X', 'PUT', url];
    expect(await proxy(1).exec(...curl)).toBe('wrong password\n');
    const directory = join(kubelet.claim('pgmm-backup'), '20000101T000000Z');
    expect(readFileSync(join(directory, 'wal/000000FF.history'), 'utf8')).toBe('one\n');
    rmSync(directory, { recursive: true });
  });

  it('return with new addresses, after a drain and after a crash', async () => {
    expect(await kubelet.delete('pgmm-1')).toEqual([0, 0]);
    await start(1);
    await untilReady();
    await Promise.all(ORDINALS.map((ordinal) => kubelet.delete(`pgmm-${ordinal}`, { kill: true })));
    await start(...ORDINALS);
    await untilReady();
    await record(1, 'moved');
    expect(await names(0)).toBe('first moved');
  });

  it("keep an edited configuration, hold a proxy back, and use the files of 0.9's user", async () => {
    await proxy(1).exec('sh', '-c', 'echo "# edited" >>/etc/pgmm/pgmm.yaml; touch /var/lib/pgmm/hold');
    await kubelet.delete('pgmm-1');
    execFileSync('chown', ['-R', '1000:1000', kubelet.claim('pgmm-pgmm-1')]);
    execFileSync('chgrp', ['-R', '1000', kubelet.claim('postgres-pgmm-1')]);
    await start(1);
    await waitFor('the script sleeps', () => proxy(1).exec('pgrep', '--exact', 'sleep'));
    await proxy(1).exec(...kubelet.pods.get('pgmm-1')!.spec.containers[0].livenessProbe!.exec.command);
    await proxy(1).exec('rm', '/var/lib/pgmm/hold');
    await untilReady();
    expect(await proxy(1).exec('cat', '/etc/pgmm/pgmm.yaml')).toContain('# edited');
  });

  it.each([
    ['both', 2, ['postgres', 'pgmm']],
    ['server', 0, ['postgres']],
    ['proxy', 1, ['pgmm']],
  ])('replace lost volumes: %s', async (name, ordinal, volumes) => {
    await lose(ordinal, volumes);
    await waitFor('the others commit', () => ask((ordinal + 1) % 3, 'UPDATE events SET name = name RETURNING 1'));
    await record((ordinal + 1) % 3, name);
    await start(ordinal);
    await untilReady();
    await record(ordinal, 'back');
    expect(await names(ordinal)).toMatch(new RegExp(`^first moved .*${name} back$`));
    await proxy(ordinal).exec('pgmm', 'verify');
  });

  it('change their secret without a restart', async () => {
    const formerToken = await proxy(0).exec('pgmm', 'token');
    writeFileSync(join(overlay, 'secret'), 'the-next-secret-of-this-cluster-0123456789');
    kubelet.apply(kustomize(overlay));
    for (const ordinal of ORDINALS) {
      expect(await proxy(ordinal).exec('pgmm', 'reload')).toContain('applied: cluster.secret');
      await record(ordinal, 'reloaded');
    }
    expect(await proxy(0).exec('pgmm', 'token')).not.toBe(formerToken);
    // A proxy that starts has only the new secret.
    await restart(1);
    await record(1, 'restarted');
    expect(await names(2)).toMatch(/reloaded reloaded reloaded restarted$/);
  });

  it('use a renewed certificate for monitoring at once, and for clients after a restart', async () => {
    const renewal = block('sh', 'openssl req').split('&&\n').at(-1)!;
    const serialOf = (pem: string | Buffer) => new X509Certificate(pem).serialNumber;
    const served = async (target: string) =>
      serialOf(await site.client.run(`openssl s_client -connect ${address(2)}:${target} </dev/null`));
    const former = await served('6434');
    execFileSync('bash', ['--norc', '-c', renewal], { cwd: overlay, stdio: 'pipe' });
    const renewed = serialOf(readFileSync(join(overlay, 'tls.crt')));
    expect(renewed).not.toBe(former);
    kubelet.apply(kustomize(overlay));
    await expect.poll(() => served('6434')).toBe(renewed);
    await restart(2);
    for (const port of [6432, 5432]) expect(await served(`${port} -starttls postgres`)).toBe(renewed);
    await record(2, 'renewed');
  });

  it('are backed up, and only the newest backups and their WAL are kept', async () => {
    const archives = () => readdirSync(kubelet.claim('pgmm-backup')).filter((name) => name !== 'lock');
    await takeBackup(2);
    const second = await takeBackup(2);
    backup = await takeBackup(2);
    const [archive] = archives().map((name) => join(kubelet.claim('pgmm-backup'), name));
    expect(archives()).toEqual([backup.split('/')[0]]);
    expect(readdirSync(archive)).toEqual([second.split('/')[1], backup.split('/')[1], 'wal']);
    const label = readFileSync(join(kubelet.claim('pgmm-backup'), second, 'data/backup_label'), 'utf8');
    expect(readdirSync(join(archive, 'wal'))[0]).toBe(/\(file (\w+)\)/.exec(label)![1]);
    backup = second;
  });

  it('are not restored while they run', async () => {
    applyRestore(backup, '');
    await expect(kubelet.runJob('Job', 'pgmm-restore-1')).rejects.toThrow('scale the StatefulSet to 0');
  });

  it('are restored to a point, also on empty volumes', async () => {
    await ask(1, 'DELETE FROM events');
    await record(2, 'wanted');
    await proxy(0).exec('pgmm', 'backup', '--point', 'before');
    await ask(1, 'DROP TABLE events');
    await proxy(0).exec(...block('sh', '--point now').split('-- ')[1].split('\n')[0].split(' '));
    const archive = kubelet.pods.get('pgmm-archive')!.containers.get('archive')!;
    const list = await archive.exec('bash', '/config/list.sh', backup);
    expect(list).toContain('DROP TABLE events');
    await kubelet.delete('pgmm-1', { kill: true });
    await Promise.all([0, 2].map((ordinal) => kubelet.delete(`pgmm-${ordinal}`)));
    for (const volume of ['postgres', 'pgmm']) kubelet.deleteClaim(`${volume}-pgmm-2`);
    await restore(backup, '--to-point before');
    for (const ordinal of ORDINALS) await record(ordinal, `after-${ordinal}`);
    expect(await names(0)).toBe('wanted after-0 after-1 after-2');
    await proxy(0).exec('pgmm', 'verify');
  });

  it('are backed up and restored again, to the end of a new archive', async () => {
    const newer = await takeBackup(2);
    expect(newer.split('/')[0]).not.toBe(backup.split('/')[0]);
    await record(2, 'last');
    await proxy(0).exec('pgmm', 'backup', '--point', 'now');
    await stopAll();
    await restore(newer, '');
    expect(await names(1)).toBe('wanted after-0 after-1 after-2 last');
  });

  // The log of a restored cluster does not begin with an empty database, so a replay of it is no substitute for a copy.
  it.each([
    ['both', 2, ['postgres', 'pgmm']],
    ['server', 1, ['postgres']],
    ['proxy', 0, ['pgmm']],
  ])('replace lost volumes after a restore: %s', async (_name, ordinal, volumes) => {
    await lose(ordinal, volumes);
    await start(ordinal);
    await untilReady();
    expect(await names(ordinal)).toBe('wanted after-0 after-1 after-2 last');
    await proxy(ordinal).exec('pgmm', 'verify');
  });

  it('continue from one survivor', async () => {
    for (const ordinal of [0, 2]) await lose(ordinal, ['postgres', 'pgmm']);
    await proxy(1).exec('touch', '/var/lib/pgmm/hold');
    await kubelet.delete('pgmm-1');
    await start(1);
    await waitFor('the script sleeps', () => proxy(1).exec('pgrep', '--exact', 'sleep'));
    const cluster = async () =>
      (parse(await proxy(1).exec('cat', '/etc/pgmm/pgmm.yaml')) as { cluster: { name: string; supersedes: string[] } })
        .cluster;
    await proxy(1).exec('pgmm', 'force-quorum', '--confirm', (await cluster()).name);
    const { name, supersedes } = await cluster();
    await proxy(1).exec('rm', '/var/lib/pgmm/hold');
    await waitFor('the survivor commits', () => ask(1, 'UPDATE events SET name = name RETURNING 1'));
    await record(1, 'alone');
    for (const ordinals of [[0, 1], ORDINALS]) {
      applyCluster({ name, supersedes }, ordinals);
      await Promise.all(
        ORDINALS.flatMap((one) => (kubelet.pods.has(`pgmm-${one}`) ? kubelet.delete(`pgmm-${one}`) : [])),
      );
      await start(...ORDINALS);
      await untilReady(ordinals);
      if (!ordinals.includes(2)) expect(await proxy(2).ended).not.toBe(0);
    }
    await record(0, 'together');
    expect(await names(2)).toBe('wanted after-0 after-1 after-2 last alone together');
    await proxy(0).exec('pgmm', 'verify');
  });
});
