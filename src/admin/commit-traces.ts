import { ROOT_CONTEXT, SpanKind, SpanStatusCode, trace } from '@opentelemetry/api';
import type { Tracer } from '@opentelemetry/api';
import { OTLPTraceExporter } from '@opentelemetry/exporter-trace-otlp-http';
import { resourceFromAttributes } from '@opentelemetry/resources';
import { BatchSpanProcessor, TracerProvider } from '@opentelemetry/sdk-trace';
import type { SpanExporter } from '@opentelemetry/sdk-trace';
import type { Logger } from '../runtime/log.ts';
import type { CommitReport } from './commit-steps.ts';

export interface CommitTracesOptions {
  readonly endpoint: string;
  readonly authorization: string | undefined;
  readonly cluster: string;
  readonly node: number;
  readonly log: Logger;
}

/**
 * The timeout of one export, in milliseconds. It is short so that a hung collector cannot use up the time that the
 * proxy is given to shut down.
 */
const EXPORT_TIMEOUT = 2000;
const EXPORT_INTERVAL = 1000;

/**
 * Sends traces of commits to an OpenTelemetry collector. The spans are built from recorded timestamps after a commit
 * has ended, so the commit path needs no instrumentation. Only this file imports the OpenTelemetry library, and the
 * file is loaded only if `telemetry.endpoint` is set.
 */
export class CommitTraces {
  readonly #provider: TracerProvider;
  readonly #tracer: Tracer;
  readonly #log: Logger;

  constructor({ endpoint, authorization, cluster, node, log }: CommitTracesOptions) {
    const headers: Record<string, string> = authorization === undefined ? {} : { authorization };
    const exporter = logFailures(new OTLPTraceExporter({ url: endpoint, headers, timeoutMillis: EXPORT_TIMEOUT }), log);
    this.#provider = new TracerProvider({
      resource: resourceFromAttributes({
        'service.name': 'pgmm',
        'service.namespace': cluster,
        'service.instance.id': String(node),
      }),
      spanProcessors: [new BatchSpanProcessor({ exporter, scheduledDelayMillis: EXPORT_INTERVAL })],
    });
    this.#tracer = this.#provider.getTracer('pgmm');
    this.#log = log;
  }

  /** Creates the trace of a finished commit, and returns the trace ID. */
  record({ course, database, outcome, sqlstate, steps }: CommitReport): string {
    // performance.timeOrigin would be wrong if the wall clock has been adjusted since the process started.
    const origin = Date.now() - performance.now();
    const root = this.#tracer.startSpan('COMMIT', {
      kind: SpanKind.SERVER,
      startTime: origin + course.begun,
      attributes: {
        'db.system.name': 'postgresql',
        'db.namespace': database,
        'db.response.status_code': sqlstate,
        'pgmm.gid': course.gid,
        'pgmm.outcome': outcome,
      },
    });
    const parent = trace.setSpan(ROOT_CONTEXT, root);
    for (const { phase, from, to, nodes } of steps) {
      const options = { startTime: origin + from, attributes: { 'pgmm.nodes': [...nodes] } };
      this.#tracer.startSpan(phase, options, parent).end(origin + to);
    }
    for (const { node, at } of course.votes) root.addEvent('vote', { 'pgmm.node': node }, origin + at);
    const last = steps[steps.length - 1];
    if (sqlstate !== undefined) root.setStatus({ code: SpanStatusCode.ERROR, message: `${sqlstate} in ${last.phase}` });
    root.end(origin + last.to);
    return root.spanContext().traceId;
  }

  /** Flushes the queued spans and shuts the exporter down. */
  async stop(): Promise<void> {
    try {
      await this.#provider.shutdown();
    } catch (error) {
      this.#log.warn(`telemetry.endpoint: could not send the last traces: ${String(error)}`);
    }
  }
}

/**
 * Wraps an exporter to log when exports start to fail and when they recover. The library itself drops spans silently.
 */
function logFailures(exporter: SpanExporter, log: Logger): SpanExporter {
  let wasFailing = false;
  return {
    shutdown: () => exporter.shutdown(),
    export: (spans, done) =>
      exporter.export(spans, (result) => {
        const fails = result.error !== undefined;
        if (fails && !wasFailing) log.warn(`telemetry.endpoint: traces are dropped: ${String(result.error)}`);
        if (!fails && wasFailing) log.info('telemetry.endpoint: the collector accepts traces again');
        wasFailing = fails;
        done(result);
      }),
  };
}
