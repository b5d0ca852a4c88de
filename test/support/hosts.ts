import { execFile, spawn, type ChildProcess } from 'node:child_process';
import { once } from 'node:events';
import { cpSync, existsSync, mkdirSync, readFileSync } from 'node:fs';
import { basename, dirname, join } from 'node:path';
import { promisify } from 'node:util';
import { has, ownCgroup } from './programs.ts';
import { makeTempDir, removeTempDir } from './temp-dir.ts';
import { waitFor } from './wait-for.ts';

const run = promisify(execFile);
const NAMESPACES = ['--net', '--mount', '--ipc', '--pid', '--fork', '--kill-child', '--mount-proc'];

/** Test hosts need root on Linux, iproute2, curl, OpenSSL, and Debian's PostgreSQL. */
export const canHaveHosts = has('postgresql-15', 'curl', 'openssl', 'network namespaces (root and ip)');

/**
 * A simulated machine for the manual's instructions, with its own network, processes, /etc, /usr and /var/lib. See the
 * scripts in host/.
 */
export class Host {
  readonly address: string;
  readonly #dir: string;
  readonly #env: NodeJS.ProcessEnv;
  readonly #process: ChildProcess;
  readonly #cgroup: string | undefined;

  constructor(site: string, address: string, hasSystemd = false) {
    this.address = address;
    this.#dir = join(site, address);
    mkdirSync(this.#dir);
    const outer = Object.entries(process.env).filter(
      ([name]) => !/^(PG|npm_config_(local_|global_)?prefix)/.test(name),
    );
    const path = [`${site}/bin`, `${this.#dir}/bin`, dirname(process.execPath), '/usr/sbin', '/usr/bin'].join(':');
    const npm = { npm_config_prefix: this.#dir, npm_config_offline: 'true', npm_config_audit: 'false' };
    if (hasSystemd) this.#cgroup = join(ownCgroup()!, `${basename(site)}-${address}`);
    this.#env = {
      ...Object.fromEntries(outer),
      ...npm,
      HOST_CGROUP: this.#cgroup,
      HOST: this.#dir,
      PATH: path,
      TMPDIR: '/dev/shm',
    };
    this.#process = spawn('unshare', [...NAMESPACES, 'boot'], { env: this.#env, stdio: ['pipe', 'pipe', 'inherit'] });
  }

  /** The ID of the process that owns the host's namespaces. */
  get pid(): string {
    // After the host has stopped, an unrelated process may have reused the ID.
    if (!this.#isUp) throw new Error(`host ${this.address} is off`);
    return String(this.#process.pid);
  }

  get #isUp(): boolean {
    return (this.#process.exitCode ?? this.#process.signalCode) === null;
  }

  async booted(): Promise<void> {
    await Promise.race([once(this.#process.stdout!, 'data'), once(this.#process, 'exit')]);
    if (!this.#isUp) throw new Error(`host ${this.address} did not come up`);
  }

  /** Runs a script as `user`, by default as root. Returns its output, or rejects at the first command that fails. */
  async run(script: string, user?: string): Promise<string> {
    const enter = ['--target', this.pid, '--net', '--mount', '--ipc', `--pid=/proc/${this.pid}/ns/pid_for_children`];
    // A bash whose input is a socket, as Node.js's pipes are, would read the developer's ~/.bashrc.
    const bash = ['bash', '--norc', '-ec', `cd "$HOST/.."\n${script}`];
    const shell = user === undefined ? bash : ['sudo', '-u', user, ...bash];
    try {
      return (await run('nsenter', [...enter, ...shell], { env: this.#env })).stdout;
    } catch (error) {
      const { stdout, stderr } = error as { stdout: string; stderr: string };
      const log = join(this.#dir, 'log/pgmm.log');
      const logged = existsSync(log) ? readFileSync(log, 'utf8').slice(-2000) : '';
      throw new Error(`on ${this.address}: ${stderr}${stdout}\n${script}\n${logged}`, { cause: error });
    }
  }

  async switchOff(): Promise<void> {
    if (!this.#isUp) return;
    // systemd does not read its input. It is killed with its parent, and so runs no shutdown.
    if (this.#cgroup === undefined) this.#process.stdin?.end();
    else this.#process.kill('SIGKILL');
    await once(this.#process, 'exit');
    const cgroup = this.#cgroup;
    if (cgroup !== undefined)
      await waitFor('the host has no process', () => run('find', [cgroup, '-type', 'd', '-delete']));
  }
}

/** Hosts in a network 10.0.0.0/24 of their own, which has no link to any other. */
export class Site {
  /**
   * The working directory of all hosts. It is not under TMPDIR, which may be /dev/shm, and hosts do not share /dev/shm.
   */
  readonly dir: string = makeTempDir('site', '/tmp');
  /** The host on which applications run. It also has the bridge that connects the other hosts. */
  readonly client: Host;
  readonly #hosts: Host[] = [];

  private constructor() {
    cpSync(new URL('host', import.meta.url), join(this.dir, 'bin'), { recursive: true });
    this.client = new Host(this.dir, '10.0.0.100');
  }

  static async create(): Promise<Site> {
    const site = new Site();
    await site.client.booted();
    await site.client.run(`ip link add eth0 address 02:00:00:00:00:01 type bridge; ${online(site.client)}`);
    return site;
  }

  /** Adds a host with the next address, starting at 10.0.0.1. */
  async add({ hasSystemd = false } = {}): Promise<Host> {
    const number = this.#hosts.length + 1;
    const host = new Host(this.dir, `10.0.0.${number}`, hasSystemd);
    this.#hosts.push(host);
    await host.booted();
    const cable = `ip link add to${number} master eth0 up type veth peer name eth0 netns ${host.pid}`;
    await run('nsenter', ['--target', this.client.pid, '--net', ...cable.split(' ')]);
    await host.run(online(host));
    if (hasSystemd) await waitFor('systemd runs', () => host.run('systemctl start dbus; systemctl is-active dbus'));
    return host;
  }

  async remove(): Promise<void> {
    await Promise.all([this.client, ...this.#hosts].map((host) => host.switchOff()));
    removeTempDir(this.dir);
  }
}

const online = ({ address }: Host): string => `ip address add ${address}/24 dev eth0; ip link set eth0 up`;
