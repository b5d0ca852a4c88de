import { spawnSync } from 'node:child_process';
import fs from 'node:fs';
import { join } from 'node:path';
import { describe, expect, it, onTestFinished, vi } from 'vitest';
import { LogOutput } from '../../../src/runtime/log-output.ts';
import { makeTempDir, removeTempDir } from '../../support/temp-dir.ts';
import { waitFor } from '../../support/wait-for.ts';

/** A process that logs these lines and exits at once, or when nothing is left to do. */
function logging(lines: number, stderr: number | 'pipe', end: string): { status: number | null; stderr: string } {
  const program = `const { createLogger } = await import('${import.meta.resolve('../../../src/runtime/log.ts')}');
    const log = createLogger('info');
    for (let i = 0; i < ${lines}; i++) log.info('line');
    ${end}`;
  return spawnSync(process.execPath, ['--input-type=module', '-e', program], {
    stdio: ['ignore', 'ignore', stderr],
    encoding: 'utf8',
    timeout: 20_000,
    killSignal: 'SIGKILL',
  });
}

describe('the output of the log', () => {
  it.each(['', 'process.exit(0)'])('has every line when the process ends: %s', (end) => {
    expect(logging(3000, 'pipe', end).stderr.match(/"msg":"line"/g)).toHaveLength(3000);
  });

  it.runIf(fs.existsSync('/dev/full')).each(['', 'process.exit(0)'])(
    'does not block the process on a full disk: %s',
    (end) => {
      const full = fs.openSync('/dev/full', 'w');
      onTestFinished(() => fs.closeSync(full));
      expect(logging(3, full, end).status).toBe(0);
    },
  );

  it('says how many lines were lost when there is room again', async () => {
    const directory = makeTempDir('log');
    onTestFinished(() => removeTempDir(directory));
    const file = join(directory, 'log');
    const fd = fs.openSync(file, 'w');
    onTestFinished(() => fs.closeSync(fd));
    const output: LogOutput = new LogOutput(fd, (lines, { message }) => output.write(`${lines} lost: ${message}\n`));
    const write = vi.spyOn(fs, 'write').mockImplementation((...all: unknown[]) => {
      (all.at(-1) as (error: Error) => void)(new Error('no space'));
    });
    for (const line of ['one\n', 'two\n']) output.write(line);
    write.mockRestore();
    output.write('three\n');
    await waitFor('it is said', () => fs.readFileSync(file, 'utf8') === '\nthree\n2 lost: no space\n');
  });
});
