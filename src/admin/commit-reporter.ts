import type { CommitTimeline } from '../cluster/clients/commit-timeline.ts';
import type { CoordinatorOutcome } from '../commit/core/coordinator.ts';
import type { ErrorReport } from '../commit/core/types.ts';
import type { Config } from '../config/schema.ts';
import type { NodeId } from '../runtime/ids.ts';
import type { Logger } from '../runtime/log.ts';
import { stepsOf, type CommitReport, type CommitStep } from './commit-steps.ts';
import type { CommitTraces } from './commit-traces.ts';

export interface CommitReporterOptions {
  /** The live configuration. It is read again for each commit, because a reload can change it. */
  readonly config: Pick<Config, 'node' | 'cluster' | 'log' | 'telemetry'>;
  readonly log: Logger;
  /** Returns the value that `telemetry.authorization_file` contains. */
  readonly readAuthorization: (file: string) => string;
  readonly leader: () => NodeId | null;
  readonly nameOf: (database: string) => string;
  readonly winnerOf: (error: ErrorReport) => NodeId | undefined;
}

/**
 * The minimum time between two log lines of the same kind, in milliseconds. A busy node can lose hundreds of conflicts
 * per second.
 */
const MIN_LOG_INTERVAL = 1000;

const TITLES = { committed: 'slow commit', aborted: 'commit aborted', unknown: 'outcome of commit unknown' } as const;

/**
 * Logs slow and failed commits, naming the phase and node that caused the delay or failure. Also sends traces of
 * commits to OpenTelemetry, if that is configured.
 */
export class CommitReporter {
  readonly #options: CommitReporterOptions;
  /**
   * The rate-limit state for each kind of log line: `slow`, or an SQLSTATE class. Each kind has its own limit, so that
   * frequent conflicts do not hide a rarer failure.
   */
  readonly #kinds = new Map<string, { readonly loggedAt: number; skipped: number }>();
  #traces: CommitTraces | undefined;
  #count = 0;

  constructor(options: CommitReporterOptions) {
    this.#options = options;
  }

  async start(): Promise<void> {
    const { config, log, readAuthorization } = this.#options;
    const { endpoint, authorizationFile } = config.telemetry;
    if (endpoint === undefined) return;
    const { CommitTraces } = await import('./commit-traces.ts');
    this.#traces = new CommitTraces({
      endpoint,
      authorization: authorizationFile === undefined ? undefined : readAuthorization(authorizationFile),
      cluster: config.cluster.name,
      node: config.node,
      log,
    });
  }

  async stop(): Promise<void> {
    await this.#traces?.stop();
  }

  ended(course: CommitTimeline, outcome: CoordinatorOutcome, at = performance.now()): void {
    const { config, leader, nameOf, winnerOf } = this.#options;
    const error = outcome.type === 'committed' ? undefined : outcome.error;
    const isNotable = error !== undefined || at - course.begun >= config.log.slowCommit;
    const skipped = isNotable ? this.#rateLimit(error?.sqlstate.slice(0, 2) ?? 'slow', at) : undefined;
    const isSampled = this.#traces !== undefined && this.#count++ % config.telemetry.sampleEvery === 0;
    if (skipped === undefined && !isSampled) return;
    const report: CommitReport = {
      course,
      database: nameOf(course.database),
      outcome: outcome.type,
      sqlstate: error?.sqlstate,
      steps: stepsOf(course, { at, self: config.node, leader: leader(), winner: error && winnerOf(error) }),
    };
    const traceId = this.#traces?.record(report);
    if (skipped !== undefined) this.#log(report, { traceId, ...(skipped > 0 && { skipped }) });
  }

  /**
   * Applies the rate limit. Returns undefined if this commit must not be logged. Otherwise returns how many commits of
   * the same kind were skipped since the last log line.
   */
  #rateLimit(kind: string, at: number): number | undefined {
    const last = this.#kinds.get(kind);
    if (last !== undefined && at - last.loggedAt < MIN_LOG_INTERVAL && !this.#options.log.isLevelEnabled('debug')) {
      last.skipped += 1;
      return undefined;
    }
    this.#kinds.set(kind, { loggedAt: at, skipped: 0 });
    return last?.skipped ?? 0;
  }

  #log({ course, database, outcome, sqlstate, steps }: CommitReport, more: object): void {
    const lengthOf = ({ from, to }: CommitStep): number => to - from;
    const last = steps[steps.length - 1];
    const { phase, nodes } = outcome === 'committed' ? steps.toSorted((a, b) => lengthOf(b) - lengthOf(a))[0] : last;
    const ms = Math.round(last.to - course.begun);
    const phases = Object.fromEntries(steps.map((step) => [step.phase, Math.round(lengthOf(step))]));
    const where = [`phase ${phase}`, ...nodes.map((node) => `node ${node}`)].join(', ');
    this.#options.log[outcome === 'aborted' ? 'info' : 'warn'](
      { gid: course.gid, database, sqlstate, phase, nodes, ms, phases, ...more },
      `${TITLES[outcome]} (${ms} ms): ${where}`,
    );
  }
}
