import { once } from 'node:events';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { json } from 'node:stream/consumers';

type Attributes = readonly { readonly key: string; readonly value: object }[];

interface Span {
  readonly name: string;
  readonly traceId: string;
  readonly spanId: string;
  readonly parentSpanId?: string;
  readonly startTimeUnixNano: string;
  readonly attributes: Attributes;
  readonly events: readonly object[];
  readonly status: { readonly code?: number; readonly message?: string };
}

interface Export {
  readonly resourceSpans: readonly { readonly scopeSpans: readonly { readonly spans: readonly Span[] }[] }[];
}

/** A minimal OpenTelemetry collector, which receives traces as JSON over OTLP/HTTP. */
export class TestCollector {
  readonly spans: Span[] = [];
  /** The required Authorization header. Other requests get 401. */
  authorization: string | undefined;
  readonly #server = createServer((request, response) => {
    void json(request).then((body) => {
      const isTaken = request.url === '/v1/traces' && request.headers.authorization === this.authorization;
      const scopes = (body as Export).resourceSpans.flatMap(({ scopeSpans }) => scopeSpans);
      if (isTaken) this.spans.push(...scopes.flatMap(({ spans }) => spans));
      response.writeHead(isTaken ? 200 : 401).end('{}');
    });
  });

  /** Starts listening, and returns the value for `telemetry.endpoint`. */
  async start(): Promise<string> {
    await once(this.#server.listen(0, '127.0.0.1'), 'listening');
    return `http://127.0.0.1:${(this.#server.address() as AddressInfo).port}/v1/traces`;
  }

  stop(): void {
    this.#server.close().closeAllConnections();
  }
}
