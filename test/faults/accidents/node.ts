import { execFile, execFileSync } from 'node:child_process';
import { once } from 'node:events';
import { mkdirSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import { join } from 'node:path';
import { DataDirectory } from '../../../src/features/reclone/data-directory.ts';
import { shellWord } from '../../../src/runtime/command-text.ts';
import { program } from '../../support/cluster.ts';
import type { Machine } from '../../support/machine.ts';

const SHIFTED_CLOCK = new URL('../../support/shifted-clock.mjs', import.meta.url).href;

/** A machine with an operator's shell, in which `pgmm`, `sudo`, `systemctl` and `timedatectl` act only on it. */
export class OperatedNode {
  readonly machine: Machine;
  /** A small file system that contains `data_dir`. */
  readonly disk: string;
  readonly dataDir: string;
  readonly #all: readonly Machine[];
  readonly #bin: string;
  /** Receives the arguments of `systemctl`. */
  readonly #services = createServer((request, response) => {
    this.#systemctl(String(request.headers['words']).split(' ')).then(
      () => response.end(),
      (error: unknown) => response.writeHead(500).end(String(error)),
    );
  });

  constructor(machine: Machine, all: readonly Machine[]) {
    this.machine = machine;
    this.#all = all;
    this.#bin = machine.directory('bin');
    this.disk = machine.directory('disk');
    this.dataDir = join(this.disk, 'pgmm');
    execFileSync('mount', ['-t', 'tmpfs', '-o', 'size=4g', 'tmpfs', this.disk]);
  }

  async installShell(): Promise<void> {
    const socket = join(this.machine.dir, 'services');
    await once(this.#services.listen(socket), 'listening');
    const pgmm = [process.execPath, ...program(false)].map(shellWord).join(' ');
    const scripts = {
      sudo: 'exec "$@"',
      systemctl: `curl -sS --fail-with-body --noproxy '*' --unix-socket ${socket} -H "words: $*" http://localhost >&2`,
      timedatectl: `[ "$*" = 'set-ntp true' ] && rm -f ${this.machine.dir}/clock`,
      // A command for another node has no --config, because it assumes the default file.
      pgmm: `case "$*" in *--config*) ;; *) set -- "$@" --config ${this.machine.config};; esac\nexec ${pgmm} "$@"`,
    };
    for (const [name, text] of Object.entries(scripts))
      writeFileSync(join(this.#bin, name), `#!/bin/sh\n${text}\n`, { mode: 0o755 });
  }

  configure(settings: object = {}): void {
    const usual = { data_dir: this.dataDir, retention: { wal: '32MB' }, reclone: { mode: 'off' } };
    this.machine.configure(this.#all, { ...usual, ...settings });
  }

  /** Runs a line as root. Any other program than this machine's own could change the real host. */
  shell(line: string): Promise<{ readonly isOk: boolean; readonly output: string }> {
    if (!/^sudo (pgmm|systemctl|timedatectl) /.test(line)) throw new Error(`a test machine cannot run: ${line}`);
    const env = { ...process.env, PATH: `${this.#bin}:${process.env['PATH'] ?? ''}`, PGMM_USER: 'root' };
    return new Promise((resolve) => {
      execFile('/bin/sh', ['-c', line], { env, timeout: 60_000 }, (error, stdout, stderr) =>
        resolve({ isOk: error === null, output: stdout + stderr }),
      );
    });
  }

  async #systemctl([action, ...words]: readonly string[]): Promise<void> {
    const { machine } = this;
    for (const unit of words.filter((word) => word !== '--now')) {
      if (!/^(start|enable|stop|restart) (pgmm|postgresql)$/.test(`${action} ${unit}`))
        throw new Error(`a test machine has no "systemctl ${action} ${unit}"`);
      if (action === 'stop' || action === 'restart')
        await (unit === 'pgmm' ? machine.stopProxy() : machine.stopPostgres());
      if (action !== 'stop') await this.#start(unit);
    }
  }

  async #start(unit: string): Promise<void> {
    const { machine } = this;
    if (unit === 'postgresql') {
      if (!(await new DataDirectory(machine.postgresData).isServerRunning())) await machine.startPostgres();
    } else if (!machine.isProxyRunning) {
      mkdirSync(this.dataDir, { recursive: true });
      machine.spawnProxy('--import', SHIFTED_CLOCK);
    }
  }

  boot(): Promise<void> {
    return this.#systemctl(['start', 'postgresql', 'pgmm']);
  }

  async powerOff(): Promise<void> {
    await this.machine.stopProxy('SIGKILL');
    await this.machine.stopPostgres();
  }

  /** Powers the machine off, makes a change, and boots it. */
  async whileOff(change: () => unknown): Promise<void> {
    await this.powerOff();
    await change();
    await this.boot();
  }

  resizeDisk(size: string): void {
    execFileSync('mount', ['-o', `remount,size=${size}`, this.disk]);
  }

  async remove(): Promise<void> {
    this.#services.close();
    await this.powerOff();
    execFileSync('umount', ['--lazy', this.disk]);
    await this.machine.remove();
  }
}
