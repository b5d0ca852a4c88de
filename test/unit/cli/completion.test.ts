import { execFileSync } from 'node:child_process';
import { expect, it, vi } from 'vitest';
import { loadProgram } from '../../../src/cli/program.ts';

it.each([
  ['pgmm st', 'status'],
  ['pgmm dev u', 'up'],
  ['pgmm check --json --o', '--offline'],
  ['pgmm dev up --nodes 2 --wit', '--witness'],
  ['pgmm completion ', 'bash zsh fish'],
  ['pgmm router --log-format j', 'json'],
  ['pgmm check --config ', ''],
])('bash completes "%s" with "%s"', async (line, offered) => {
  const log = vi.spyOn(console, 'log').mockReturnValue();
  await (await loadProgram('completion')).parseAsync(['completion', 'bash'], { from: 'user' });
  const script = `${String(log.mock.lastCall)}; COMP_WORDS=("$0" "$@") COMP_CWORD=$#; _pgmm; echo "\${COMPREPLY[*]}"`;
  expect(execFileSync('bash', ['--norc', '-c', script, ...line.split(' ')], { encoding: 'utf8' }).trim()).toBe(offered);
});
