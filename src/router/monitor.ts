import { setTimeout as sleep } from 'node:timers/promises';
import * as z from 'zod';
import { PgError } from '../runtime/errors.ts';
import type { Logger } from '../runtime/log.ts';
import { ROUTER_PARAMETER, STATUS_INTERVAL, STATUS_STREAM } from '../wire/router-messages.ts';
import { startupMessage } from '../wire/startup-packet.ts';
import type { Endpoint, Members } from './core/members.ts';
import { OUTDATED_PROXY } from './login.ts';
import { NodeConnection, PROTOCOL_3_0, type NodeTls } from './node-connection.ts';

const REQUEST = startupMessage(PROTOCOL_3_0, new Map([[ROUTER_PARAMETER, STATUS_STREAM]]));
/** The milliseconds after which a silent status connection is replaced. */
const RECONNECT_AFTER = 5000;

const client = z.object({ host: z.string(), port: z.int().min(1).max(65_535) }).optional();
const STATUS = z.object({
  status: z.object({
    cluster: z.string(),
    node: z.int(),
    isReady: z.boolean(),
    isWritable: z.boolean(),
    holdsLease: z.boolean(),
    nodes: z.array(z.object({ id: z.int(), isMember: z.boolean(), client })).max(256),
    followers: z
      .array(z.object({ id: z.int(), client }))
      .max(256)
      .optional(),
    following: z.object({ isReady: z.boolean(), lag: z.number().optional() }).optional(),
  }),
});

/** Node.js gives no message if all addresses of a name have failed. */
export const reasonOf = (error: unknown): string =>
  error instanceof AggregateError ? reasonOf(error.errors[0]) : (error as Error).message;

export const conditionOf = ({ problem, isUsable, isReady }: Endpoint): string =>
  problem ?? (isReady ? 'ready' : isUsable ? 'not ready' : 'it is a follower, and the router lacks --read-only');

/** Keeps a status connection to each endpoint, and records in it what the node reports. */
export class Monitor {
  readonly #members: Members;
  readonly #tls: NodeTls | undefined;
  readonly #log: Logger;
  readonly #watched = new Map<Endpoint, { connection?: AbortController; logged: string }>();

  constructor(members: Members, tls: NodeTls | undefined, log: Logger) {
    this.#members = members;
    this.#tls = tls;
    this.#log = log;
  }

  /** Follows changes of the list of endpoints, and logs changes of their condition. */
  update(): void {
    const { endpoints } = this.#members;
    for (const [endpoint, watch] of this.#watched) {
      if (endpoints.get(endpoint.name) !== endpoint) this.#forget(endpoint);
      else if (watch.logged !== conditionOf(endpoint)) {
        watch.logged = conditionOf(endpoint);
        this.#log[endpoint.isReady ? 'info' : 'warn'](`node at ${endpoint.name}: ${watch.logged}`);
      }
    }
    for (const endpoint of endpoints.values()) if (!this.#watched.has(endpoint)) void this.#watch(endpoint);
  }

  stop(): void {
    for (const endpoint of this.#watched.keys()) this.#forget(endpoint);
  }

  #forget(endpoint: Endpoint): void {
    this.#watched.get(endpoint)?.connection?.abort();
    this.#watched.delete(endpoint);
  }

  async #watch(endpoint: Endpoint): Promise<void> {
    this.#watched.set(endpoint, { logged: conditionOf(endpoint) });
    for (let watch; (watch = this.#watched.get(endpoint));) {
      const abort = (watch.connection = new AbortController());
      const timer = setTimeout(() => abort.abort(), RECONNECT_AFTER);
      let received = 0;
      try {
        const connection = await NodeConnection.open(endpoint.address, this.#tls, abort.signal);
        for (connection.write(REQUEST); ; received++) {
          Object.assign(endpoint, STATUS.parse(await connection.read()), { problem: undefined, silence: 0 });
          timer.refresh();
        }
      } catch (error) {
        // A proxy ends each stream after a while, so only a failure of the next connection counts.
        if (received === 0) recordFailure(endpoint, error);
        else this.#log.debug({ err: error }, `the status stream of the node at ${endpoint.name} has ended`);
      }
      clearTimeout(timer);
      abort.abort();
      if (received < 2) await sleep(2 * STATUS_INTERVAL, undefined, { ref: false });
    }
  }
}

function recordFailure(endpoint: Endpoint, error: unknown): void {
  // A proxy before release 0.9 treats the request as a login.
  const isOutdated = error instanceof PgError && error.message.startsWith('no PostgreSQL user name');
  endpoint.problem = isOutdated ? OUTDATED_PROXY : error instanceof z.ZodError ? 'invalid status' : reasonOf(error);
  // The machine still answers. A proxy that shuts down closes its port first, and lets open transactions finish.
  if (error instanceof PgError || (error as NodeJS.ErrnoException).code === 'ECONNREFUSED') endpoint.silence = 0;
}
