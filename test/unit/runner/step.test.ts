import { readFileSync, symlinkSync, writeFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import { processInfo } from '../../../src/cli/dev/processes.ts';
import { runStep, STOPPED } from '../../runner/step.ts';
import { explain } from '../../runner/summary.ts';
import { makeTempDir, removeTempDir } from '../../support/temp-dir.ts';
import { waitFor } from '../../support/wait-for.ts';

const path = (file: string): string => JSON.stringify(resolve(file));

const CONFIG = `import { RunReporter } from ${path('test/runner/reporter.ts')};
export default { test: { reporters: [new RunReporter()], setupFiles: [${path('test/support/setup/server-file.ts')}] } };`;

/** The beginning of a test file, which starts a server with a log and never stops it. */
const WITH_SERVER = `import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { writeFileSync } from 'node:fs';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { asSetup } from ${path('test/support/setup-error.ts')};
import { waitFor } from ${path('test/support/wait-for.ts')};
import { startWriters } from ${path('test/support/writers.ts')};
import { makeTempDir } from ${path('test/support/temp-dir.ts')};
const server = spawn('sleep', ['600'], { detached: true, stdio: 'ignore' });
const ended = once(server, 'exit');
writeFileSync(makeTempDir('server') + '/proxy.log', 'last words');
writeFileSync('pid', String(server.pid));`;

describe('a step', () => {
  let dir: string;
  beforeEach(() => {
    dir = makeTempDir('runner');
    symlinkSync(resolve('node_modules'), join(dir, 'node_modules'));
    writeFileSync(join(dir, 'vitest.config.mjs'), CONFIG);
  });
  afterEach(() => removeTempDir(dir));

  function run(tests: string, env = {}, signal?: AbortSignal) {
    writeFileSync(join(dir, 'a.test.mjs'), `${WITH_SERVER}\n${tests}`);
    const command = ['sh', '-c', 'cd "$0" && node_modules/.bin/vitest run', dir];
    return runStep({ name: 'step', command, files: ['a.test.mjs'], env }, signal);
  }
  const serverPid = () => Number(readFileSync(join(dir, 'pid'), 'utf8'));
  const expectNoServer = () => expect.poll(() => processInfo(serverPid())).toBeUndefined();

  it('distinguishes a failed setup from other failures, keeps the logs and leaves no server', async () => {
    const { files, problems } = await run(`
      it('passes', () => void Promise.reject(new Error('unhandled')));
      it('toBe', () => expect(1).toBe(2));
      it('waits', () => waitFor('a node rejoins', () => false, { timeoutMs: 1 }));
      it('starts', () => asSetup(Promise.reject(new Error('the port is in use'))));
      it('throws', () => Promise.reject(new Error('connection lost')));
      describe('suite', () => {
        beforeAll(() => asSetup(Promise.reject(new Error('the port is in use'))));
        afterAll(() => undefined.stop());
        it('is skipped', () => {});
      });`);
    const [{ failures, passed, logs = '' }] = files;
    const named = (isSetup: boolean) => failures.filter((one) => one.isSetup === isSetup).map(({ test }) => test);
    expect(named(true)).toEqual(['starts', undefined, undefined]);
    expect(named(false)).toEqual(['toBe', 'waits', 'throws', undefined]);
    expect([passed, problems]).toEqual([1, []]);
    expect(explain('FAILED', { ...files[0], logs: join(dir, logs) }, 'run')).toContain('    last words');
    await expectNoServer();
  });

  it('stops a test that has timed out, and begins no other beside it', async () => {
    const { files } = await run(`
      let waiting;
      it('hangs', () => (waiting = waitFor('never', () => false)), 1);
      it('follows', () => {});
      afterAll(() => Promise.allSettled([waiting, ended]).then(() => writeFileSync('stopped', 'yes')));`);
    expect(files[0].failures[1]).toMatchObject({ test: 'follows' });
    expect(files[0].failures[1].message).toContain('test "hangs" timed out');
    expect(readFileSync(join(dir, 'stopped'), 'utf8')).toBe('yes');
  });

  it('fails a test that ignores the error of its background writer', async () => {
    const { files } = await run(`it('forgets', () => new Promise((end) => {
      startWriters([{ on() { return this; }, end }], () => Promise.reject(new Error('a refused write')));
    }))`);
    expect(files[0].failures).toMatchObject([{ test: 'forgets' }]);
    expect(files[0].failures[0].message).toContain('a refused write');
  });

  it('fails a file at its deadline', async () => {
    const { files } = await run(`it('waits', () => ended, 600_000)`, { PGMM_TEST_FILE_MINUTES: '0.001' });
    expect(files[0].failures[0].message).toContain('did not end within');
  });

  it('leaves no server when it is stopped', async () => {
    const stop = new AbortController();
    const running = run(`it('waits', () => ended, 600_000)`, {}, stop.signal);
    await waitFor('the server runs', serverPid);
    stop.abort();
    expect((await running).problems).toEqual([STOPPED]);
    await expectNoServer();
  });

  it.each([
    ['true', ['a.test.ts'], '1 of 1 files did not run: a.test.ts'],
    ['false', [], 'exited with 1; its output is above'],
  ])('fails without a failed test: %s', async (program, files, problem) => {
    expect((await runStep({ name: 'step', command: [program], files })).problems).toEqual([problem]);
  });
});
