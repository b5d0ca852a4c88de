import { exec } from 'node:child_process';
import { promisify } from 'node:util';
import { Interrupts } from './interrupts.ts';
import { median } from './latency.ts';
import { BenchError } from './pgbench.ts';
import { aligned } from './report.ts';
import { executeOn, startPlain, startProxies } from './targets.ts';
import type { Target } from './targets.ts';

export interface MigrateOptions {
  readonly command: string;
  readonly repeats: number;
  readonly postgresBin?: string;
}

const NODES = 3;
const DATABASE = 'migrated';
const OUTPUT_LIMIT = 256 * 1024 * 1024;

/** `npm run bench -- migrate`: the time of a command that creates a schema, on one server and on a cluster in turn. */
export async function migrate({ command, repeats, postgresBin }: MigrateOptions): Promise<void> {
  const interrupts = new Interrupts();
  const started: Target[] = [];
  try {
    started.push(await startPlain({ postgresBin }));
    started.push(await startProxies({ nodes: NODES, postgresBin }));
    const runs: (readonly [plain: number, cluster: number, ratio: number])[] = [];
    while (runs.length < repeats) {
      interrupts.check();
      const [plain, cluster] = [await seconds(command, started[0]), await seconds(command, started[1])];
      runs.push([plain, cluster, cluster / plain]);
    }
    const medians = runs[0].map((_, column) => median(runs.map((run) => run[column])));
    const row = (name: string, figures: readonly number[]): string[] => [name, ...figures.map((one) => one.toFixed(2))];
    const rows = [...runs.map((run, at) => row(String(at + 1), run)), row('median', medians)];
    console.log(aligned([['pair', 'PostgreSQL, s', 'cluster, s', 'ratio'], ...rows]).join('\n'));
  } finally {
    await Promise.all(started.map((target) => target.stop()));
    interrupts.end();
  }
}

async function seconds(command: string, target: Target): Promise<number> {
  await executeOn(target, [`DROP DATABASE IF EXISTS ${DATABASE}`, `CREATE DATABASE ${DATABASE}`]);
  await target.drain();
  const connection = { PGHOST: '127.0.0.1', PGPORT: String(target.ports[0]), PGUSER: 'postgres', PGDATABASE: DATABASE };
  const began = performance.now();
  try {
    await promisify(exec)(command, { env: { ...process.env, ...connection }, maxBuffer: OUTPUT_LIMIT });
  } catch (error) {
    const { message, stdout = '' } = error as Error & { stdout?: string };
    throw new BenchError(`the command failed on ${target.name}: ${message}\n${stdout.slice(-1000)}`, { cause: error });
  }
  return (performance.now() - began) / 1000;
}
