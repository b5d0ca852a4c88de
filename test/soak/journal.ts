import { setTimeout as sleep } from 'node:timers/promises';
import { median } from '../../bench/latency.ts';
import { Ledger, type Stored } from '../consistency/ledger.ts';
import { Session, type Target } from '../consistency/session.ts';
import type { Finding } from '../consistency/workloads/workload.ts';
import { queryOnce } from '../support/query-once.ts';

const PAUSE_MS = 300;

/** One session on each node that lasts for the whole soak, inserts small rows, and measures their latency. */
export class Journal {
  readonly sessions: readonly Session[];
  readonly #ledger = new Ledger();
  readonly #timings: { began: number; readonly latencies: number[] }[];
  readonly #running: Promise<unknown>;
  #isStopped = false;

  private constructor(target: Target) {
    const options = { level: 'READ COMMITTED', remoteApply: false } as const;
    this.sessions = target.uris().map((_, i) => new Session(target, { ...options, node: i + 1 }));
    this.#timings = this.sessions.map(() => ({ began: performance.now(), latencies: [] }));
    this.#running = Promise.all(this.sessions.map((session) => this.#run(session)));
  }

  static async start(target: Target): Promise<Journal> {
    await queryOnce(target.uris()[0], 'CREATE TABLE journal (id int PRIMARY KEY, content text)');
    return new Journal({ ...target, reportsOutcomes: false });
  }

  /** Returns the median latency since the last call, or the age of the write in progress if nothing has committed. */
  takeLatency(node: number): number {
    const { began, latencies } = this.#timings[node - 1];
    return latencies.length === 0 ? performance.now() - began : median(latencies.splice(0));
  }

  async stop(): Promise<void> {
    this.#isStopped = true;
    await this.#running;
  }

  async check(servers: readonly string[]): Promise<Finding[]> {
    return this.#ledger.compare(await Promise.all(servers.map((uri) => queryOnce<Stored>(uri, 'TABLE journal'))));
  }

  async #run(session: Session): Promise<void> {
    const timing = this.#timings[session.node - 1];
    const content = `from node ${session.node}`;
    while (!this.#isStopped) {
      timing.began = performance.now();
      // Each statement has a new text, so that an unbounded cache of statements would grow.
      const outcome = await this.#ledger.write(session, content, (client, id) =>
        client.query(`INSERT INTO journal AS j${id} VALUES (${id}, '${content}')`),
      );
      if (outcome === 'committed') timing.latencies.push(performance.now() - timing.began);
      await sleep(PAUSE_MS);
    }
    await session.end();
  }
}
