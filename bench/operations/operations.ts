import { resolve } from 'node:path';
import pg from 'pg';
import { Interrupts } from '../interrupts.ts';
import { median } from '../latency.ts';
import { BenchError } from '../pgbench.ts';
import { aligned } from '../report.ts';
import { startPlain, startProxies, type Target } from '../targets.ts';
import { fifty } from './fifty.ts';
import { further } from './further.ts';
import { repeat, rows, SCHEMA, type Operation, type Session } from './operation.ts';

export interface OperationsOptions {
  /** Selects the operations by name. */
  readonly pattern: RegExp;
  readonly size: number;
  readonly repeats: number;
  readonly extended?: true;
  readonly router?: true;
  /** A directory with another commit of this project, installed and built. */
  readonly versus?: string;
  readonly postgresBin?: string;
}

/** The milliseconds of each round: on the plain server, on the cluster, and on the other build's if there is one. */
type Rounds = readonly (readonly number[])[];

/** Without this, the first operations would be timed while Node.js compiles the proxies' code. */
const WARM_UP: Operation = { name: 'the warm-up', setUp: rows(1), run: repeat(1000, 'UPDATE t SET n = n + 1') };

const ratioToPlain = (rounds: Rounds, side = 1): number => median(rounds.map((times) => times[side] / times[0]));

/** `npm run bench -- operations`: ordinary tasks of one client, on a plain server and on the cluster in turn. */
export async function operations(options: OperationsOptions): Promise<void> {
  const { pattern, size, repeats, router, versus, postgresBin } = options;
  const groups = Object.entries({ 'the fifty': fifty(size), 'the further twenty': further(size) })
    .map(([title, all]) => ({ title, chosen: all.filter(({ name }) => pattern.test(name)) }))
    .filter(({ chosen }) => chosen.length > 0);
  if (groups.length === 0) throw new BenchError(`no operation matches ${pattern.source}`);
  const interrupts = new Interrupts();
  const targets: Target[] = [];
  try {
    targets.push(await startPlain({ postgresBin }), await startProxies({ nodes: 3, postgresBin, router }));
    if (versus !== undefined)
      targets.push(await startProxies({ nodes: 3, postgresBin, router, main: resolve(versus, 'dist/main.js') }));
    for (const target of targets) await time(target, WARM_UP, options);
    for (const { title, chosen } of groups) {
      const results = new Map<string, number[][]>();
      for (const operation of chosen) {
        const rounds = Array.from({ length: repeats }, (): number[] => []);
        for (const times of rounds)
          for (const target of targets) {
            interrupts.check();
            times.push(await time(target, operation, options));
          }
        results.set(operation.name, rounds);
      }
      console.log(`${table(title, results, versus !== undefined).join('\n')}\n`);
    }
  } finally {
    interrupts.end();
    for (const target of targets) await target.stop();
  }
}

/** Lists the operations with the highest ratio first. */
function table(title: string, results: ReadonlyMap<string, Rounds>, hasOther: boolean): string[] {
  const sides = hasOther ? [1, 2] : [1];
  const mean = (side: number): string => {
    const sum = results.values().reduce((sum, rounds) => sum + Math.log(ratioToPlain(rounds, side)), 0);
    return Math.exp(sum / results.size).toFixed(1);
  };
  const milliseconds = (rounds: Rounds, side: number): string => median(rounds.map((times) => times[side])).toFixed(1);
  const lines = [...results]
    .toSorted(([, a], [, b]) => ratioToPlain(b) - ratioToPlain(a))
    .map(([name, rounds]) => [
      name,
      milliseconds(rounds, 0),
      ...sides.flatMap((side) => [milliseconds(rounds, side), ratioToPlain(rounds, side).toFixed(1)]),
    ]);
  return aligned([
    [title, 'one server, ms', 'cluster, ms', 'ratio', ...(hasOther ? ['other, ms', 'ratio'] : [])],
    ...lines,
    [`geometric mean of ${results.size}`, '', ...sides.flatMap((side) => ['', mean(side)])],
  ]);
}

async function time(target: Target, operation: Operation, { extended }: OperationsOptions): Promise<number> {
  const settings = encodeURIComponent(`-c search_path=${SCHEMA} -c client_min_messages=error`);
  const uri = `postgresql://postgres@127.0.0.1:${target.routerPort ?? target.ports[0]}/postgres?options=${settings}`;
  // The running or next query reports a lost connection.
  const client = new pg.Client(uri).on('error', () => undefined);
  const mode = extended && { queryMode: 'extended' };
  const session: Session = {
    uri,
    query: async (text, values = []) =>
      (await client.query<Record<string, unknown>>({ text, values: [...values], ...mode })).rows,
  };
  await client.connect();
  try {
    await client.query(`CREATE SCHEMA ${SCHEMA}`);
    await client.query(operation.setUp ?? '');
    await target.drain();
    const began = performance.now();
    await operation.run(session);
    const elapsed = performance.now() - began;
    await client.query(`DROP SCHEMA IF EXISTS ${SCHEMA} CASCADE`);
    return elapsed;
  } catch (error) {
    throw new BenchError(`${operation.name} failed on the ${target.name}: ${String(error)}`, { cause: error });
  } finally {
    await client.end();
  }
}
