import { execFileSync, spawn, type ChildProcess } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { makeTempDir, removeTempDir } from '../test/support/temp-dir.ts';

const SOURCE = fileURLToPath(new URL('slow-network.c', import.meta.url));

/**
 * Adds a round-trip time to the connections of any program. The playground's relays cannot do that, because the timers
 * of Node.js count whole milliseconds. Needs Linux and a C compiler.
 */
export class SlowNetwork {
  /** Connections to this address are delayed even without `library`. */
  readonly host = '127.0.0.2';
  readonly #directory = makeTempDir('slow-network');
  /** The library for LD_PRELOAD, which also delays the connections to 127.0.0.1. */
  readonly library = join(this.#directory, 'redirect.so');
  readonly #program = join(this.#directory, 'relay');
  readonly #relays: ChildProcess[] = [];
  readonly #milliseconds: number;

  constructor(milliseconds: number) {
    this.#milliseconds = milliseconds;
    const definition = `-DPORTS_DIRECTORY=${JSON.stringify(this.#directory)}`;
    execFileSync('cc', ['-shared', '-fPIC', definition, '-o', this.library, SOURCE]);
    execFileSync('cc', ['-O2', '-o', this.#program, SOURCE]);
  }

  /** Delays the future connections to a port. */
  delay(port: number): void {
    this.#relays.push(spawn(this.#program, [port, 500 * this.#milliseconds].map(String), { stdio: 'inherit' }));
    writeFileSync(join(this.#directory, String(port)), '');
  }

  remove(): void {
    for (const relay of this.#relays) relay.kill();
    removeTempDir(this.#directory);
  }
}
