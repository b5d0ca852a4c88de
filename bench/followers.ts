import { readFileSync } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';
import pg from 'pg';
import { Interrupts } from './interrupts.ts';
import { median } from './latency.ts';
import { Pgbench, type PgbenchResult } from './pgbench.ts';
import { load, startProxies, type ClusterTarget } from './targets.ts';
import { workload } from './workloads.ts';

export interface FollowersOptions {
  readonly clients: number;
  readonly seconds: number;
  readonly repeats: number;
  readonly scale: number;
  readonly pgbench?: string;
  readonly postgresBin?: string;
}

const NODES = 3;
const FOLLOWER = String(NODES + 1);
/** The milliseconds between two measurements of the lag. */
const PROBE_INTERVAL = 100;

type Write = (clients: number, rate?: number) => Promise<PgbenchResult>;

/** Measures what a follower costs the members, and how far it is behind them. */
export async function followers({ clients, seconds, repeats, scale, ...programs }: FollowersOptions): Promise<void> {
  const pgbench = await Pgbench.find(programs.pgbench);
  await using stack = new AsyncDisposableStack();
  const interrupts = stack.adopt(new Interrupts(), (one) => one.end());
  const start = async (count: number): Promise<[ClusterTarget, Write]> => {
    const cluster = await startProxies({ nodes: NODES, followers: count, postgresBin: programs.postgresBin });
    stack.defer(() => cluster.stop());
    await load(cluster, pgbench, scale);
    const write: Write = (number, rate) => {
      interrupts.check();
      const update = workload('update');
      const paced = rate === undefined ? update : { ...update, args: [...update.args, `--rate=${rate}`] };
      return pgbench.measure({ workload: paced, port: cluster.ports[0], clients: number, seconds, scale, maxTries: 1 });
    };
    await write(clients);
    return [cluster, write];
  };
  const [, writeAlone] = await start(0);
  const [cluster, write] = await start(1);
  const probe = stack.adopt(await LagProbe.open(cluster), (one) => one.close());
  const figures = new Map<string, number[]>();
  const record = (name: string, value: number): void => void figures.set(name, [...(figures.get(name) ?? []), value]);
  for (let i = 0; i < repeats; i++) {
    const measureMembers = async (name: string, run: Write): Promise<number> => {
      record(`ms for one client, ${name}`, median((await run(1)).times));
      const { tps } = await run(clients);
      record(`writes per second, ${name}`, tps);
      return tps;
    };
    const highest = await measureMembers('without a follower', writeAlone);
    await cluster.dev('pause', FOLLOWER);
    await measureMembers('with a suspended follower', write);
    await cluster.dev('resume', FOLLOWER);
    await probe.measure();
    record('ms for one client, with a follower', median((await write(1)).times));
    for (const [name, rate] of [['the highest rate'], ['half of the rate without it', highest / 2]] as const) {
      const [{ tps }, lags] = await probe.during(write(clients, rate));
      record(`writes per second, at ${name}`, tps);
      record(`median lag in ms, at ${name}`, median(lags));
      record(`longest lag in ms, at ${name}`, Math.max(...lags));
    }
    record("MB of the follower's proxy", residentMegabytes(cluster.followers[0].proxy));
  }
  for (const [name, values] of figures)
    console.log(`${name}: ${median(values).toFixed(1)} (${values.map((value) => value.toFixed(1)).join(', ')})`);
}

const residentMegabytes = (pid: number): number =>
  Number(/^VmRSS:\s+(\d+)/m.exec(readFileSync(`/proc/${pid}/status`, 'utf8'))?.[1]) / 1024;

/** Measures the time until a follower shows what node 1 shows. */
class LagProbe {
  readonly #member: pg.Client;
  readonly #follower: pg.Client;

  private constructor(member: pg.Client, follower: pg.Client) {
    this.#member = member;
    this.#follower = follower;
  }

  static async open({ ports, followers: [{ port }] }: ClusterTarget): Promise<LagProbe> {
    const [member, follower] = [ports[0], port].map((one) => new pg.Client(`postgresql://postgres@127.0.0.1:${one}`));
    await Promise.all([member.connect(), follower.connect()]);
    return new LagProbe(member, follower);
  }

  async measure(): Promise<number> {
    const { rows } = await this.#member.query<{ token: string }>('SELECT multimaster.token()');
    const begun = performance.now();
    await this.#follower.query(`SET multimaster.read_after = '${rows[0].token}'`);
    await this.#follower.query('SELECT FROM pgbench_branches LIMIT 1');
    return performance.now() - begun;
  }

  async during<Result>(work: Promise<Result>): Promise<[Result, number[]]> {
    const lags: number[] = [];
    const ended = work.then(() => true);
    while (!(await Promise.race([ended, sleep(PROBE_INTERVAL, false)]))) lags.push(await this.measure());
    return [await work, lags];
  }

  async close(): Promise<void> {
    await Promise.all([this.#member.end(), this.#follower.end()]);
  }
}
