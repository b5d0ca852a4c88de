import { spawn, spawnSync } from 'node:child_process';
import { chownSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest';
import { DirectoryInUse, lockDirectory, lockHolder } from '../../../src/runtime/directory-lock.ts';
import { makeTempDir, removeTempDir } from '../../support/temp-dir.ts';

const canChangeUser = process.getuid?.() === 0;

describe('the lock of a directory', () => {
  let dir = '';
  beforeEach(() => (dir = makeTempDir('lock')));
  afterEach(() => removeTempDir(dir));
  const file = () => join(dir, 'pgmm.lock');

  it('is acquired and released', () => {
    const created = join(dir, 'new');
    const release = lockDirectory(created);
    expect(lockHolder(created)).toMatchObject({ pid: process.pid });
    release();
    expect(lockHolder(created)).toBeUndefined();
  });

  it('is released after the directory was deleted', () => {
    const release = lockDirectory(join(dir, 'new'));
    rmSync(join(dir, 'new'), { recursive: true });
    expect(release).not.toThrow();
  });

  it('is refused while a running process holds it', async () => {
    const child = spawn(process.execPath, ['-e', 'setInterval(() => {}, 1000)']);
    const pid = child.pid!;
    const hasProc = process.platform === 'linux';
    const began = hasProc ? readFileSync(`/proc/${pid}/stat`, 'latin1').split(') ')[1].split(' ')[19] : null;
    writeFileSync(file(), JSON.stringify({ pid, began }));
    expect(() => lockDirectory(dir)).toThrow(DirectoryInUse);
    if (began !== null) {
      // A different start time means that another process has reused the PID.
      writeFileSync(file(), JSON.stringify({ pid, began: `${began}0` }));
      lockDirectory(dir)();
    }
    writeFileSync(file(), JSON.stringify({ pid, began }));
    const ended = new Promise((resolve) => child.once('exit', resolve));
    child.kill('SIGKILL');
    await ended;
    lockDirectory(dir)();
  });

  it.runIf(process.platform === 'linux')('is free after a reboot, although process ID and start time recur', () => {
    lockDirectory(dir);
    writeFileSync(file(), JSON.stringify({ ...lockHolder(dir), boot: 'an earlier boot' }));
    expect(lockHolder(dir)).toBeUndefined();
  });

  it.runIf(canChangeUser).each(['-1', null])(
    "is free if another user's process has the ID (start time %s)",
    (began) => {
      const nobody = 65_534;
      writeFileSync(file(), JSON.stringify({ pid: process.pid, began }));
      for (const path of [dir, file()]) chownSync(path, nobody, nobody);
      const module = new URL('../../../src/runtime/directory-lock.ts', import.meta.url).href;
      const script = `import('${module}').then((m) => { process.setuid(${nobody}); m.lockDirectory('.')(); })`;
      expect(
        spawnSync(process.execPath, ['-e', script], {
          cwd: dir,
          encoding: 'utf8',
        }),
      ).toMatchObject({ status: 0 });
    },
  );

  it('is taken over when it was left half written', () => {
    writeFileSync(file(), '{"pid"');
    lockDirectory(dir);
    expect(lockHolder(dir)).toMatchObject({ pid: process.pid });
  });

  it('is refused while another process is replacing a stale lock file', () => {
    writeFileSync(file(), JSON.stringify({ pid: 2 ** 30, began: null }));
    const second = vi.fn(() => lockDirectory(dir));
    // The second process starts while the first one checks whether the former holder is alive.
    vi.spyOn(process, 'kill').mockImplementationOnce(() => {
      const pid = vi.spyOn(process, 'pid', 'get').mockReturnValue(process.ppid);
      expect.soft(second).toThrow(DirectoryInUse);
      pid.mockRestore();
      throw Object.assign(new Error('no such process'), { code: 'ESRCH' });
    });
    lockDirectory(dir);
    expect(second).toHaveBeenCalledOnce();
    expect(lockHolder(dir)).toMatchObject({ pid: process.pid });
    expect(readdirSync(dir)).toEqual(['pgmm.lock']);
  });
});
