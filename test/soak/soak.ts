import { setTimeout as sleep } from 'node:timers/promises';
import type { Level } from '../consistency/levels.ts';
import { mixedApplication, unexplained } from '../consistency/mixed.ts';
import { runWorkloads, type RunResult } from '../consistency/run.ts';
import type { Finding } from '../consistency/workloads/workload.ts';
import { Nemesis, type Fault } from '../faults/nemesis.ts';
import { Rng } from '../sim/rng.ts';
import { NODES, type LivedInCluster } from '../support/lived-in/cluster.ts';
import { queryOnce } from '../support/query-once.ts';
import { WriteProbe } from '../support/ready.ts';
import { waitFor } from '../support/wait-for.ts';
import { Batch } from './batch.ts';
import { ConflictRate } from './conflict-rate.ts';
import { Journal } from './journal.ts';
import { Measures } from './measures.ts';
import { Tenant } from './tenant.ts';

const LEVELS: readonly Level[] = ['READ COMMITTED', 'REPEATABLE READ', 'READ COMMITTED', 'SERIALIZABLE'];
const PAUSE_MS = 800;
const SAMPLES_PER_ROUND = 9;
const SAMPLE_INTERVAL_MS = 5000;
const ROUNDS_WITHOUT_REPETITION = 10;
/**
 * The number of finished jobs that the proxy keeps. A soak fills their table first, because it would otherwise grow for
 * an hour.
 */
const KEPT_JOBS = 100;
const HEAL_TIMEOUT_MS = 180_000;
/** No fault kills the proxy of this node, since a restart would hide a leak. */
const LONG_LIVED_NODE = 1;
const ROUNDS_PER_IMPAIRMENT = 6;
const IMPAIRMENT_MS = 15_000;
const ROUNDS_PER_BATCH = 3;
/** The batches of successive rounds. A node is killed when the `observed` one has the first rows. */
const BATCHES = [
  { origin: 1, observed: 2, killed: 2, what: 'both' },
  { origin: 3, observed: 1, killed: 3, what: 'both' },
  { origin: 2, observed: 2, killed: 2, what: 'proxy' },
  { origin: 1, observed: 3, killed: 1, what: 'postgres' },
] as const;

/** Runs rounds of the mixed application. Each replaces a database, has one fault, and then checks all nodes. */
export class Soak {
  readonly measures: Measures;
  readonly problems: string[] = [];
  readonly faultMinutes: number[] = [];
  readonly conflicts = new ConflictRate();
  transactions = 0;
  readonly #servers: LivedInCluster;
  readonly #journal: Journal;
  readonly #probe: WriteProbe;
  readonly #rng: Rng;
  readonly #nemesis: Nemesis;
  readonly #faultKinds: string[] = [];
  readonly #began = performance.now();
  #tenant: Tenant | undefined;

  private constructor(servers: LivedInCluster, probe: WriteProbe, journal: Journal, seed: number) {
    this.#servers = servers;
    this.#probe = probe;
    this.#journal = journal;
    this.#rng = new Rng(seed);
    this.#nemesis = new Nemesis(servers.cluster, this.#rng);
    this.measures = new Measures(servers.cluster, journal);
  }

  static async start(servers: LivedInCluster, seed: number): Promise<Soak> {
    const probe = await WriteProbe.create(servers.cluster);
    for (let job = 0; job < KEPT_JOBS; job++) await queryOnce(servers.cluster.node(3).uri, 'REINDEX TABLE archive.t0');
    return new Soak(servers, probe, await Journal.start(servers.target()), seed);
  }

  get minute(): number {
    return (performance.now() - this.#began) / 60_000;
  }

  /** Returns a line of progress. */
  async round(number: number): Promise<string> {
    const level = LEVELS[(number - 1) % LEVELS.length];
    const { fault, batch, duration = this.#rng.between(1000, 8000) } = this.#plan(number);
    const tenant = new Tenant(this.#servers, number);
    const results = await runWorkloads(this.#servers.target(), mixedApplication(this.#servers.busy, PAUSE_MS), {
      level,
      seed: this.#rng.below(1_000_000),
      seconds: 0,
      sessions: NODES.length,
      during: () => this.#operate(tenant, fault, duration),
    });
    for (const result of results) this.#record(result.name, [result], result.forbidden);
    if (level === 'READ COMMITTED') for (const result of results) this.conflicts.add(result);
    this.#record('tenant', [], await tenant.check(this.#serverUris()));
    if (batch !== undefined) this.#record('batch', [batch.session], await batch.finish(this.#serverUris()));
    const committed = results.reduce((sum, { transactions }) => sum + transactions, 0);
    const failed = results.reduce((sum, { failures: { 40001: count = 0 } }) => sum + count, 0);
    const counts = `${committed} transactions, ${failed} times 40001`;
    return `round ${number}, ${level}, ${fault.kind} (node ${fault.nodes.join()}): ${counts}`;
  }

  /** The checks that concern the whole run. */
  async finish(): Promise<void> {
    await this.#journal.stop();
    this.problems.push(...(await this.#servers.differences()), ...this.measures.growing());
    if (this.conflicts.isHigh) this.problems.push('the rate of 40001 is too high');
    this.#record('journal', this.#journal.sessions, await this.#journal.check(this.#serverUris()));
    this.#record('busy database', this.#servers.busy.sessions);
  }

  async #replaceTenant(tenant: Tenant): Promise<void> {
    await this.#tenant?.drop(this.#rng.pick(NODES));
    await tenant.create(this.#rng.pick(NODES));
    this.#tenant = tenant;
    const sessions = await tenant.write();
    this.#record('tenant', sessions);
    if (sessions.every(({ transactions }) => transactions === 0)) this.problems.push('tenant: no write has committed');
  }

  async #sample(): Promise<void> {
    for (let i = 0; i < SAMPLES_PER_ROUND; i++) {
      await sleep(SAMPLE_INTERVAL_MS);
      await this.measures.sample(this.minute);
    }
  }

  async #operate(tenant: Tenant, fault: Fault, duration: number): Promise<void> {
    await Promise.all([this.#replaceTenant(tenant), this.#sample()]);
    this.faultMinutes.push(this.minute);
    await fault.begin();
    const writing = tenant.write();
    await sleep(duration);
    await fault.end();
    this.#record('tenant', await writing);
    await waitFor(`all nodes accept writes after "${fault.kind}"`, () => this.#probe.commitOn(NODES), {
      timeoutMs: HEAL_TIMEOUT_MS,
    });
  }

  #plan(round: number): { fault: Fault; batch?: Batch; duration?: number } {
    if (round % ROUNDS_PER_IMPAIRMENT === 2) {
      const faults = this.#nemesis.impairments();
      return { fault: faults[Math.floor(round / ROUNDS_PER_IMPAIRMENT) % faults.length], duration: IMPAIRMENT_MS };
    }
    const turn = (round - 1) / ROUNDS_PER_BATCH;
    if (!Number.isInteger(turn)) return { fault: this.#drawFault() };
    const { origin, observed, killed, what } = BATCHES[turn % BATCHES.length];
    const batch = new Batch(this.#servers, origin);
    return { fault: batch.around(this.#nemesis.kill(killed, what), observed), batch };
  }

  #drawFault(): Fault {
    for (;;) {
      const fault = this.#nemesis.draw();
      if (fault.nodes.includes(LONG_LIVED_NODE) && /^kill (every )?(proxy|both)/.test(fault.kind)) continue;
      if (this.#faultKinds.slice(-ROUNDS_WITHOUT_REPETITION).includes(fault.kind)) continue;
      this.#faultKinds.push(fault.kind);
      return fault;
    }
  }

  #serverUris(): string[] {
    return NODES.map((node) => this.#servers.cluster.node(node).postgresUri);
  }

  #record(
    name: string,
    clients: readonly Pick<RunResult, 'transactions' | 'failures'>[],
    findings: readonly Finding[] = [],
  ): void {
    this.problems.push(...findings.map(({ kind, detail }) => `${name}: ${kind}: ${detail}`));
    for (const { transactions, failures } of clients) {
      this.transactions += transactions;
      this.problems.push(...unexplained(failures, true).map((code) => `${name}: unexpected error ${code}`));
    }
  }
}
