import type * as Fs from 'node:fs';
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest';
import { otherUnitOf, returnToUnit } from '../../src/runtime/server-unit.ts';

const machine = vi.hoisted(() => ({ hasSystemd: true, serverGroup: '' }));
vi.mock('node:fs', async (original) => {
  const fs = await original<typeof Fs>();
  return {
    ...fs,
    existsSync: (path: string) => (path === '/run/systemd/system' ? machine.hasSystemd : fs.existsSync(path)),
  };
});
vi.mock('../../src/runtime/proc.ts', () => ({
  readProc: (path: string) => `0::${path === 'self/cgroup' ? '/system.slice/pgmm.service' : machine.serverGroup}`,
}));

describe('returning PostgreSQL to its unit', () => {
  const RESTART = 'pg_ctlcluster 15 main stop\nsystemctl --no-ask-password start postgresql@15-main\n';
  let dir: string;
  const program = (name: string, text: string): void =>
    writeFileSync(join(dir, name), `#!/bin/sh\n${text}\n`, { mode: 0o755 });
  const calls = (): string => readFileSync(join(dir, 'calls'), 'utf8');

  beforeEach(() => {
    dir = mkdtempSync(join(tmpdir(), 'server-unit-'));
    Object.assign(machine, { hasSystemd: true, serverGroup: '/system.slice/pgmm.service' });
    writeFileSync(join(dir, 'postmaster.pid'), '77\n');
    writeFileSync(join(dir, 'calls'), '');
    program('pg_lsclusters', `echo 15 main 5432 online postgres ${dir} log`);
    for (const name of ['pg_ctlcluster', 'systemctl']) program(name, `echo ${name} "$@" >>${dir}/calls`);
    vi.stubEnv('PATH', dir);
  });
  afterEach(() => {
    vi.unstubAllEnvs();
    rmSync(dir, { recursive: true });
  });

  it.each([
    ['/system.slice/pgmm.service', RESTART],
    ['/user.slice/user-1000.slice/session-3.scope', RESTART],
    ['/system.slice/system-postgresql.slice/postgresql@15-main.service', ''],
    ['/system.slice/database.service', ''],
  ])('handles a server in %s', async (group, expected) => {
    machine.serverGroup = group;
    expect(await returnToUnit(dir)).toBeUndefined();
    expect(calls()).toBe(expected);
  });

  it('leaves the server stopped without the privilege, and names the command', async () => {
    program('systemctl', 'echo Access denied >&2; exit 4');
    expect(await returnToUnit(dir)).toContain('run "sudo systemctl start postgresql@15-main" (Access denied)');
    expect(calls()).toBe('pg_ctlcluster 15 main stop\n');
  });

  it('reports a server that has left another unit, and does not move it', async () => {
    expect(otherUnitOf(dir)).toBeUndefined();
    machine.serverGroup = '/system.slice/system-postgresql.slice/postgresql@15-main.service';
    expect(otherUnitOf(dir)).toBeUndefined();
    machine.serverGroup = '/system.slice/postgresql-15.service';
    const unit = otherUnitOf(dir);
    expect(await returnToUnit(dir, unit)).toBeUndefined();
    machine.serverGroup = '/system.slice/pgmm.service';
    expect(await returnToUnit(dir, unit)).toContain('"sudo systemctl start postgresql-15"');
    expect(calls()).toBe('');
  });

  it('ignores a server without a unit', async () => {
    expect(await returnToUnit(join(dir, 'other'))).toBeUndefined();
    machine.hasSystemd = false;
    expect(await returnToUnit(dir)).toBeUndefined();
    expect(calls()).toBe('');
  });
});
