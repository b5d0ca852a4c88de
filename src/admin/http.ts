import { createServer } from 'node:http';
import type { IncomingMessage, Server, ServerResponse } from 'node:http';
import type { AddressInfo } from 'node:net';
import { TLSSocket } from 'node:tls';
import type { TlsFiles } from '../runtime/tls-files.ts';
import { buildStatusResponse } from './answer.ts';
import type { EventLog } from './events.ts';
import { NEEDS_OPERATOR, NeedsOperator } from './needs-operator.ts';
import type { Invitations } from '../features/join/invitation.ts';
import type { Metrics } from './metrics.ts';
import { PAGE_POLICY, STATUS_PAGE } from './page.ts';
import type { StatusAnswer, StatusSource } from './status.ts';
import { offerTls } from './tls.ts';
import { hasToken, isLocal } from './token.ts';
import { History, SAMPLE_EVERY } from './history.ts';

export interface AdminOptions {
  readonly host: string;
  /** The port to listen on. 0 selects any free port, which `address()` then returns. */
  readonly port: number;
  readonly metrics: Metrics;
  readonly source: StatusSource;
  readonly events: EventLog;
  readonly invitations?: Invitations;
  /** Returns the token that other machines must present for a path, or undefined if they need none. */
  readonly token?: (path: string) => string | undefined;
  /** The server certificate. If it is set, other machines must use HTTPS for every path that is not in ALWAYS_OPEN. */
  readonly tls?: TlsFiles | undefined;
}

/**
 * The paths that need neither the admin token nor TLS. Load balancers poll the health checks without a token, and the
 * requests of `pgmm join` carry their own proof.
 */
const ALWAYS_OPEN = ['/healthz', '/readyz', '/writer', '/follower', '/lag', '/invitation', '/handover'];

/**
 * Serves status and metrics over HTTP, for operators, monitoring and load balancers.
 *
 * - `/`: the status page, which displays `/status`.
 * - `/status`: everything that this node knows, as JSON. `?brief` omits long lists, for frequent polling. `?history`
 *   adds the samples of the last minutes.
 * - `/metrics`: the metrics, for Prometheus.
 * - `/lag?max=N`: 200 if this node's PostgreSQL is at most N log entries behind. On 503, send readers elsewhere.
 * - `/healthz`: 200 while the process responds. Otherwise restart it.
 * - `/readyz`: 200 if this node accepts writes. On 503, which lists the reasons, send clients elsewhere.
 * - `/writer`: 200 if this node is ready and holds the write lease. Use it to send all clients to one node.
 * - `/follower`: 200 if this node is a follower, and ready for readers.
 *
 * With `?graceful`, a failed check answers 404 if existing sessions can still do what it checks for. HAProxy's
 * `disable-on-404` then sends no new clients, but keeps the open connections.
 *
 * `pgmm join` uses the remaining paths:
 *
 * - `/invitation`: the settings that all nodes share. Requires the cluster's secret.
 * - `/handover`: the secret and PostgreSQL's configuration, encrypted. Requires a join token.
 * - `POST /nodes`: adds a node, if `admin.join` is `automatic`. No other request changes anything.
 */
export class AdminServer {
  readonly #server: Server;
  readonly #options: AdminOptions;
  readonly #history = new History();
  #sampler: NodeJS.Timeout | undefined;
  readonly #closeSilentSockets: (() => void) | undefined;

  constructor(options: AdminOptions) {
    this.#options = options;
    this.#server = createServer((request, response) => void this.#handleRequest(request, response));
    // Legitimate requests to this port are small and quick, so the limits are tight.
    this.#server.requestTimeout = 10_000;
    this.#server.maxHeadersCount = 100;
    this.#server.maxConnections = 100;
    this.#closeSilentSockets = options.tls && offerTls(this.#server, options.tls);
  }

  async start(): Promise<void> {
    await new Promise<void>((resolve, reject) => {
      this.#server.once('error', reject);
      this.#server.listen(this.#options.port, this.#options.host, () => {
        this.#server.off('error', reject);
        resolve();
      });
    });
    this.#sampler = setInterval(() => void this.#sample(), SAMPLE_EVERY).unref();
  }

  async #sample(): Promise<void> {
    const { metrics, source } = this.#options;
    this.#history.add({ totals: await metrics.totals(), nodes: source.lags?.() ?? [] }, performance.now());
  }

  address(): { host: string; port: number } {
    const { address, port } = this.#server.address() as AddressInfo;
    return { host: address, port };
  }

  async stop(): Promise<void> {
    clearInterval(this.#sampler);
    this.#closeSilentSockets?.();
    this.#server.closeAllConnections();
    await new Promise<void>((resolve) => this.#server.close(() => resolve()));
  }

  async #handleRequest(request: IncomingMessage, response: ServerResponse): Promise<void> {
    try {
      const [path, ...query] = (request.url ?? '/').split('?');
      if (request.method === 'POST' && path === '/nodes') {
        await this.#addNode(query.join('?'), response);
        return;
      }
      if (request.method !== 'GET' && request.method !== 'HEAD') {
        send(response, 405, 'text/plain', 'only GET and HEAD\n', { allow: 'GET, HEAD' });
        return;
      }
      if (!ALWAYS_OPEN.includes(path) && !isLocal(request) && this.#refuseUnauthorized(path, request, response)) return;
      await this.#route(path, query.join('?'), response);
    } catch (error) {
      if (!response.headersSent)
        send(response, 500, 'text/plain', `${error instanceof Error ? error.message : 'failed'}\n`);
      else response.destroy();
    }
  }

  /** Sends a refusal if a request from another machine lacks the required TLS or token. Returns whether it refused. */
  #refuseUnauthorized(path: string, request: IncomingMessage, response: ServerResponse): boolean {
    // Check TLS first. After a 401 over plain HTTP, a browser would send the token unencrypted.
    if (this.#options.tls !== undefined && !(request.socket instanceof TLSSocket)) {
      send(response, 403, 'text/plain', 'admin.tls is set: use https:// with the same port\n');
      return true;
    }
    const token = this.#options.token?.(path);
    if (token === undefined || hasToken(request, token)) return false;
    const hint = 'admin.access requires a token: send the output of "pgmm token" as password or bearer token\n';
    send(response, 401, 'text/plain', hint, { 'www-authenticate': 'Basic realm="pgmm"' });
    return true;
  }

  async #route(path: string, query: string, response: ServerResponse): Promise<void> {
    const { metrics, source } = this.#options;
    switch (path) {
      case '/':
        send(response, 200, 'text/html; charset=utf-8', STATUS_PAGE, { 'content-security-policy': PAGE_POLICY });
        return;
      case '/status': {
        const parameters = new URLSearchParams(query);
        const history = parameters.has('history') ? this.#history.list(performance.now()) : undefined;
        sendJson(response, 200, { ...(await this.#status(parameters.has('brief'))), history });
        return;
      }
      case '/metrics':
        send(response, 200, metrics.registry.contentType, await metrics.render());
        return;
      case '/healthz':
        send(response, 200, 'text/plain', 'ok\n');
        return;
      case '/readyz': {
        const { writable, reasons, node } = source.readiness();
        sendJson(response, this.#checkStatus(writable, query, ['sessionsCanWrite']), {
          ready: writable,
          node,
          reasons,
        });
        return;
      }
      case '/writer': {
        const { writable, holdsLease = false, node } = source.readiness();
        const isWriter = writable && holdsLease;
        sendJson(response, this.#checkStatus(isWriter, query, ['sessionsCanWrite']), { writer: isWriter, node });
        return;
      }
      case '/follower': {
        const { notFollowing: reasons = ['it is not a follower'], node } = source.readiness();
        const ready = reasons.length === 0;
        sendJson(response, this.#checkStatus(ready, query, ['sessionsCanRead']), { ready, node, reasons });
        return;
      }
      case '/handover':
      case '/invitation': {
        const { invitations } = this.#options;
        const invitation = path === '/handover' ? await invitations?.welcome(query) : invitations?.invite(query);
        if (invitation === undefined) send(response, 403, 'text/plain', "this request requires the cluster's secret\n");
        else sendJson(response, 200, invitation);
        return;
      }
      case '/lag':
        this.#answerLag(query, response);
        return;
      default:
        send(
          response,
          404,
          'text/plain',
          'not found: the paths are /, /status, /metrics, /healthz, /readyz, /writer, /follower and /lag?max=N\n',
        );
    }
  }

  async #addNode(query: string, response: ServerResponse): Promise<void> {
    try {
      if ((await this.#options.invitations?.addNode(query)) === true) send(response, 200, 'text/plain', 'added\n');
      else send(response, 403, 'text/plain', 'this request requires the newest invitation\n');
    } catch (error) {
      send(
        response,
        error instanceof NeedsOperator ? NEEDS_OPERATOR : 409,
        'text/plain',
        `${(error as Error).message}\n`,
      );
    }
  }

  async #status(brief: boolean): Promise<StatusAnswer> {
    const { metrics, source, events } = this.#options;
    return buildStatusResponse(source.status(), { events: events.list, totals: await metrics.totals() }, brief);
  }

  /** Returns the HTTP status for the result of a health check. Any of `keptBy` makes a failure graceful. */
  #checkStatus(hasPassed: boolean, query: string, keptBy: readonly ('sessionsCanWrite' | 'sessionsCanRead')[]): number {
    if (hasPassed) return 200;
    const isGraceful = new URLSearchParams(query).has('graceful');
    return isGraceful && keptBy.some((name) => this.#options.source.readiness()[name] === true) ? 404 : 503;
  }

  #answerLag(query: string, response: ServerResponse): void {
    const given = new URLSearchParams(query).getAll('max');
    const max = given.length === 1 && /^\d{1,15}$/.test(given[0]) ? Number(given[0]) : undefined;
    if (max === undefined) {
      send(response, 400, 'text/plain', 'max must be given once, as a whole number of log entries: /lag?max=100\n');
      return;
    }
    const { node, lag, reason } = this.#options.source.lag();
    const status = this.#checkStatus(lag !== null && lag <= max, query, ['sessionsCanWrite', 'sessionsCanRead']);
    sendJson(response, status, { node, lag, max, reason });
  }
}

function sendJson(response: ServerResponse, status: number, value: unknown): void {
  send(response, status, 'application/json', `${JSON.stringify(value, null, 2)}\n`);
}

function send(
  response: ServerResponse,
  status: number,
  type: string,
  body: string,
  headers: Record<string, string> = {},
): void {
  response.writeHead(status, {
    'content-type': type,
    'content-length': Buffer.byteLength(body),
    'cache-control': 'no-store',
    'x-content-type-options': 'nosniff',
    ...headers,
  });
  response.end(body);
}
