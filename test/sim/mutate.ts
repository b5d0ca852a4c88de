import { spawn } from 'node:child_process';
import { cp, mkdtemp, rm, symlink, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import type { Mutation } from './mutations.ts';
import { compile, mutatedFiles, ROOT } from './compile.ts';

export interface Verdict {
  readonly name: string;
  /** The rule that was broken; undefined if no seed broke one. */
  readonly rule: string | undefined;
  /** The number of seeds that were run. */
  readonly runs: number;
}

/**
 * Whether the tests in `noticedBy` pass without the mutation and fail with it. Also true if the mutation names no
 * tests, which declares that it has no visible effect.
 */
export async function isNoticedByTests(mutation: Mutation): Promise<boolean> {
  const { noticedBy } = mutation;
  if (noticedBy === undefined) return true;
  return (await passes({ ...mutation, edits: [] }, noticedBy)) && !(await passes(mutation, noticedBy));
}

async function passes(mutation: Mutation, tests: string): Promise<boolean> {
  const directory = await mkdtemp(join(tmpdir(), 'sim-mutation-'));
  try {
    for (const path of ['src', 'test', 'package.json'])
      await cp(join(ROOT, path), join(directory, path), { recursive: true });
    for (const [file, text] of mutatedFiles(mutation)) await writeFile(join(directory, file), text);
    await symlink(join(ROOT, 'node_modules'), join(directory, 'node_modules'));
    const vitest = join(ROOT, 'node_modules/vitest/vitest.mjs');
    const child = spawn(process.execPath, [vitest, 'run', tests], { cwd: directory, stdio: 'ignore' });
    return (await new Promise<number | null>((resolve) => child.once('close', resolve))) === 0;
  } finally {
    await rm(directory, { recursive: true, force: true });
  }
}

/** Runs seeds on the mutated source until one breaks a rule that matches `wanted`. A fault may break several rules. */
export async function runMutation(
  mutation: Mutation,
  seeds: number,
  steps: number,
  wanted = /./,
  first = 1,
): Promise<Verdict> {
  const script = await compile('test/sim/main.ts', 'esm', mutation);
  const args = ['--seeds', `${first}..${seeds}`, '--steps', String(steps), '--stride', '1'];
  // A single run ends before the optimizing compiler pays off.
  const child = spawn(process.execPath, [
    ...(first === seeds ? ['--no-opt'] : []),
    '--input-type=module',
    '-',
    ...args,
  ]);
  child.stdin.end(script);
  let runs = 0;
  let rule: string | undefined;
  let complaint = '';
  child.stderr.on('data', (chunk: Buffer) => (complaint += chunk.toString().slice(0, 2000)));
  createInterface({ input: child.stdout }).on('line', (line) => {
    if (rule !== undefined) return;
    runs++;
    const broken = (JSON.parse(line) as { rule?: string }).rule;
    if (broken === undefined || !wanted.test(broken)) return;
    rule = broken;
    child.kill();
  });
  await new Promise<void>((resolve) => child.once('close', () => resolve()));
  if (runs === 0) throw new Error(`mutation "${mutation.name}" does not run: ${complaint}`);
  return { name: mutation.name, rule, runs };
}
