import { extname } from 'node:path';
import { fileURLToPath } from 'node:url';
import type { Metrics } from '../admin/metrics.ts';
import type { Config } from '../config/schema.ts';
import type { Logger } from '../runtime/log.ts';
import type { SessionEvent } from '../session/context.ts';
import { createListener } from '../session/frontend/listener.ts';
import type { Listener } from '../session/frontend/listener.ts';
import { NOTHING_KNOWN } from '../sql/names.ts';
import { HEADER_REFUSALS, isHeaderRefusal } from '../wire/proxy-header.ts';
import { workerCount } from '../workers/count.ts';
import { WorkerPool } from '../workers/pool.ts';
import { WorkerProgram } from '../workers/program.ts';
import type { CorePorts } from '../workers/served/ports.ts';
import { readTls, sessionLimits, sessionServer } from './listener-settings.ts';
import { dataNodes } from './parts.ts';
import { signedMessages } from './signed-messages.ts';
import type { Supervisor } from './supervisor.ts';

/** The workers' entry point: worker.js in a build, or worker.ts when the proxy runs from source. */
const WORKER = new WorkerProgram(fileURLToPath(new URL(`./worker${extname(import.meta.url)}`, import.meta.url)));

interface Observers extends Pick<Supervisor, 'failed'> {
  readonly log: Logger;
  readonly metrics: Metrics;
}

/**
 * Creates the listener for client connections. Sessions run in worker processes if there are any, and otherwise in this
 * process.
 */
export function createClientListener(
  config: Config,
  signingSecret: () => string,
  { log, metrics, failed }: Observers,
  ports: CorePorts,
): Listener {
  const { listen } = config;
  const tls = readTls(config);
  for (const reason of HEADER_REFUSALS) metrics.headerRefusals.inc({ reason }, 0);
  const counted = {
    count: (event: SessionEvent, times = 1): void => {
      if (event === 'read_only') metrics.transactions.read_only.inc(times);
      else if (isHeaderRefusal(event)) metrics.headerRefusals.inc({ reason: event }, times);
      else metrics.countIntercepted(event, times);
    },
    sessions: (open: number, streams: number): void => {
      metrics.clients.set(open);
      ports.commits.setHasClients(open + streams > 0);
    },
  };
  const count = workerCount(config.session.workers);
  if (count > 0)
    return new WorkerPool({
      count,
      program: WORKER,
      listen,
      tls,
      ports,
      log,
      failed,
      settings: () => ({
        config,
        signingSecret: signingSecret(),
        nodes: dataNodes(config).map(({ id }) => id),
        isMixed: ports.ddl.sequences.isMixed,
      }),
      metrics: {
        ...counted,
        workers: (ready) => metrics.workers.set(ready),
        workerLost: () => metrics.workersLost.inc(),
      },
    });
  return createListener({
    ...ports,
    listen,
    tls,
    log,
    balancers: () => listen.proxyProtocolFrom,
    server: sessionServer(config, log),
    ddl: { ...ports.ddl, ...signedMessages(signingSecret) },
    safety: (database) => ports.knownSafety(database) ?? NOTHING_KNOWN,
    limits: sessionLimits(config),
    keepalive: config.keepalive,
    metrics: counted,
  });
}
