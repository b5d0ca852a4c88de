import { randomUUID } from 'node:crypto';
import { loadConfig } from '../../config/load.ts';
import type { Restartable } from '../../features/restart/service.ts';
import { readTls } from '../../proxy/listener-settings.ts';
import { secureContext } from '../../session/frontend/client-tls.ts';
import type { Logger } from '../../runtime/log.ts';

/**
 * Restarts `pgmm run` without ending its process. It therefore needs no supervisor, and a container keeps running,
 * together with a command inside it.
 */
export class OwnProgram implements Restartable {
  readonly start: string = randomUUID();
  failure: string | null = null;
  /** Asks for the proxy to be stopped, after which the caller must call `whenStopped`. */
  stopProxy: (reason: string) => void = () => undefined;
  readonly #file: string;
  #request: { readonly meanwhile: (() => Promise<void>) | undefined } | undefined;

  constructor(configFile: string) {
    this.#file = configFile;
  }

  check(): void {
    secureContext(readTls(loadConfig(this.#file)));
  }

  restart(meanwhile?: () => Promise<void>): void {
    this.#request = { meanwhile };
    this.failure = null;
    this.stopProxy('"pgmm restart" has asked for it');
  }

  /** Returns whether the program is to start again. After a failure only the proxy does, so that it can report it. */
  async whenStopped(log: Logger): Promise<boolean> {
    const request = this.#request;
    this.#request = undefined;
    if (request === undefined) return false;
    try {
      if (request.meanwhile !== undefined) log.info('restarting PostgreSQL');
      await request.meanwhile?.();
      return true;
    } catch (error) {
      this.failure = (error as Error).message;
      log.error({ err: error }, `could not restart PostgreSQL: ${this.failure}`);
      return false;
    }
  }
}

/** Replaces this process with the installed program. */
export function executeAgain(): never {
  const { execPath, execArgv, argv, env } = process;
  // The earlier listeners write the rest of the log.
  process.once('exit', () => process.execve!(execPath, [execPath, ...execArgv, ...argv.slice(1)], env));
  process.exit();
}
