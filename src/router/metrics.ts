import { createServer, type Server } from 'node:http';
import { Counter, Gauge, Histogram, Registry } from 'prom-client';
import type { Members } from './core/members.ts';
import { registerProcessMetrics } from '../admin/process-metrics.ts';
import { BUILD } from '../cluster/build.ts';

const MOVES = ['planned', 'idle', 'repeated', 'failed', 'ended'] as const;
const OUTCOMES = ['committed', 'aborted', 'unknown'] as const;
export type MoveResult = (typeof MOVES)[number];

/** A session that would end with its node, as /sessions lists it. */
export interface HeldSession {
  readonly address: string;
  readonly pid: number;
  readonly user: string | undefined;
  readonly database: string | undefined;
  readonly application: string | undefined;
  readonly reason: string | undefined;
}

/** The metrics of a router; docs/how-to/router.md explains them. */
export class RouterMetrics {
  readonly registry = new Registry();
  readonly #members: Members;
  readonly #moves = new Counter(this.#define('moves_total', 'Sessions that left their node, by result', 'result'));
  readonly #outcomes = new Counter(this.#define('outcomes_total', 'Commits in flight at a loss', 'outcome'));
  readonly #duration = new Histogram(this.#define('move_duration_seconds', 'Time that a session took to move'));
  readonly #sessions = new Gauge(this.#define('sessions', 'Sessions on each node', 'address'));
  readonly #ready = new Gauge(this.#define('node_ready', 'Whether a node can get sessions', 'address'));
  readonly #immovable = new Gauge(this.#define('immovable_sessions', 'Sessions that would end with their node'));

  constructor(members: Members) {
    this.#members = members;
    registerProcessMetrics(this.registry, BUILD);
    for (const result of MOVES) this.#moves.inc({ result }, 0);
    for (const outcome of OUTCOMES) this.#outcomes.inc({ outcome }, 0);
  }

  moved(result: MoveResult, milliseconds: number): void {
    this.#moves.inc({ result });
    if (result !== 'ended') this.#duration.observe(milliseconds / 1000);
  }

  resolved(outcome: (typeof OUTCOMES)[number]): void {
    this.#outcomes.inc({ outcome });
  }

  /** Returns a server for /metrics, /sessions, /healthz and /readyz. */
  createServer(held: () => Promise<readonly HeldSession[]>): Server {
    const server = createServer({ requestTimeout: 10_000 }, ({ url = '' }, response) => {
      const send = (status: number, body: string, type: string = this.registry.contentType): void =>
        void response.writeHead(status, { 'content-type': type }).end(body);
      const [path] = url.split('?');
      if (path === '/metrics') void held().then(async ({ length }) => send(200, await this.#render(length)));
      else if (path === '/sessions')
        void held().then((list) => send(200, `${JSON.stringify(list, undefined, 2)}\n`, 'application/json'));
      else if (path === '/readyz' && this.#members.ready.length === 0) send(503, 'no node is ready\n');
      else if (path === '/readyz' || path === '/healthz') send(200, 'ok\n');
      else send(404, 'not found: the paths are /metrics, /sessions, /healthz and /readyz\n');
    });
    server.maxConnections = 100;
    return server;
  }

  #render(immovable: number): Promise<string> {
    this.#sessions.reset();
    this.#ready.reset();
    this.#immovable.set(immovable);
    for (const { name: address, sessions, isReady } of this.#members.endpoints.values()) {
      this.#sessions.set({ address }, sessions);
      this.#ready.set({ address }, Number(isReady));
    }
    return this.registry.metrics();
  }

  #define(name: string, help: string, ...labelNames: string[]): Definition {
    return { name: `pgmm_router_${name}`, help, labelNames, registers: [this.registry] };
  }
}

interface Definition {
  readonly name: string;
  readonly help: string;
  readonly labelNames: string[];
  readonly registers: Registry[];
}
