import { existsSync } from 'node:fs';
import { join } from 'node:path';
import { isDeepStrictEqual } from 'node:util';
import type pg from 'pg';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { askStatus } from '../../src/cli/status/ask.ts';
import { loadConfig } from '../../src/config/load.ts';
import { REQUEST_FILE } from '../../src/features/reclone/recloner.ts';
import { Machine, startAll } from '../support/machine.ts';
import { waitFor } from '../support/wait-for.ts';

describe("the operator's commands with a follower", () => {
  let member: Machine;
  let follower: Machine;

  const get = (machine: Machine, path: string): Promise<Response> => fetch(machine.admin + path);
  const codesOn = async (machine: Machine): Promise<string[]> =>
    (await askStatus(machine.admin)).findings.map(({ code }) => code);
  const ids = (machine: Machine): Promise<unknown[]> => machine.values('SELECT id FROM t ORDER BY id');

  async function untilFollowing(): Promise<void> {
    const isFollowing = async (): Promise<boolean> =>
      !existsSync(join(follower.dataDir, REQUEST_FILE)) &&
      (await askStatus(follower.admin)).reclone === null &&
      (await get(follower, '/follower')).ok &&
      (await askStatus(member.admin)).followers?.[0].ready === true;
    await waitFor('node 2 follows', isFollowing, { timeoutMs: 60_000, describe: () => follower.log.slice(-3000) });
  }

  async function untilEqual(): Promise<void> {
    const wanted = await ids(member);
    await waitFor('node 2 has the same rows', async () => isDeepStrictEqual(await ids(follower), wanted));
  }

  /** Stops the follower's replay with a reader, whose connection the caller must end. */
  async function blockReplay(): Promise<pg.Client> {
    const reader = await follower.connect();
    reader.on('error', () => undefined);
    await reader.query('BEGIN; TABLE report');
    await member.values('TRUNCATE report');
    return reader;
  }

  beforeAll(async () => {
    const all = ([member, follower] = [await Machine.create(), await Machine.create()]);
    const archive = { archive_mode: 'on', archive_command: `cp %p ${follower.directory('wal')}/%f` };
    await Promise.all([member.install(), follower.install(undefined, archive)]);
    const nodes = all.map((one, at) => ({
      id: at + 1,
      peer: { host: '127.0.0.1', port: one.port + 1 },
      ...(one === follower && { follower: true }),
    }));
    for (const one of all)
      one.configure(all, {
        nodes,
        reclone: { ...one.control, mode: 'automatic' },
        follower: { max_lag: '1h', max_replay_delay: '1h' },
        session: { drain_delay: '0s', drain_timeout: '1s' },
      });
    await startAll([member]);
    await member.values('CREATE TABLE t (id serial PRIMARY KEY)');
    await member.values('CREATE TABLE report ()');
    await follower.startProxy();
    await untilFollowing();
    await member.values('INSERT INTO t DEFAULT VALUES');
    await untilEqual();
  });
  afterAll(() => Promise.all([member, follower].map((machine) => machine.remove())));

  it('shows the follower in the status, the metrics and the view of each node', async () => {
    for (const machine of [member, follower]) {
      await expect.poll(() => codesOn(machine)).toEqual([]);
      await expect.poll(() => machine.pgmm('status')).toMatch(/\(1 of 1 node\).* 2 +follower, ready +- +yes/s);
      const metrics = await (await get(machine, '/metrics')).text();
      expect(metrics).toMatch(/^pgmm_follower_ready\{node="2"\} 1\n.*^pgmm_follower_lag_seconds\{node="2"\} /ms);
      expect(metrics).toContain('pgmm_lag_entries{node="2"}');
      expect(metrics).not.toContain('pgmm_member{node="2"}');
      const ready = `SELECT id FROM multimaster.followers WHERE ready AND lag >= 0 AND lag_time < '1h'`;
      expect(await machine.values(ready)).toEqual([2]);
    }
    expect(await follower.pgmm('status')).toContain('is a follower, and serves reads');
    // The check fails if data_dir is in memory.
    const checked = await follower.pgmm('check').catch(String);
    expect(checked).toMatch(/diagnosis +no findings/);
    expect(checked).not.toMatch(/^FAILED {3}(?!data_dir)/m);
  });

  it('compares the follower under writes, which it does not log as a catch-up', async () => {
    const logged = follower.log.length;
    const writing = new AbortController();
    const writer = await member.connect();
    const writes = (async () => {
      while (!writing.signal.aborted) await writer.query('INSERT INTO t SELECT FROM pg_sleep(0.02)');
    })();
    try {
      for (const machine of [member, follower])
        expect(await machine.pgmm('verify')).toContain('the same on node 1, node 2');
    } finally {
      writing.abort();
      await writes.finally(() => writer.end());
    }
    expect(follower.log.slice(logged)).not.toMatch(/(catching|caught) up with the cluster/);
  });

  it('shows the lag behind a reader, and compares only the members meanwhile', async () => {
    const reader = await blockReplay();
    try {
      await expect
        .poll(() => member.values(`SELECT id FROM multimaster.followers WHERE lag > 0 AND lag_time > '100 ms'`))
        .toEqual([2]);
      expect(await member.pgmm('verify', '--wait', '0')).toMatch(
        /node 2 is a follower, and is not compared.*node 1$/ms,
      );
      expect(await codesOn(follower)).toEqual([]);
    } finally {
      await reader.end();
    }
  });

  it('finds a difference on the follower, which a reclone removes', async () => {
    await untilEqual();
    await follower.values('DELETE FROM t WHERE id = 1', { direct: true });
    await expect(member.pgmm('verify', '--wait', '0')).rejects.toThrow(/only followers differ.*on node 2 run/);
    await follower.pgmm('reclone');
    await untilFollowing();
    await untilEqual();
  });

  it('drains the follower, and refuses what only a member can do', async () => {
    await expect(follower.pgmm('maintenance', 'on', '--exclude')).rejects.toThrow('omit --exclude');
    expect(await follower.pgmm('maintenance', 'on')).toContain('node 1 can accept the clients');
    expect((await get(follower, '/follower')).status).toBe(503);
    expect((await get(follower, '/follower?graceful')).status).toBe(404);
    expect((await get(follower, '/readyz?graceful')).status).toBe(503);
    await expect.poll(() => member.values('SELECT ready FROM multimaster.followers')).toEqual([false]);
    await follower.pgmm('maintenance', 'off');
    await untilFollowing();
    await expect(follower.pgmm('token', '--join')).rejects.toThrow('run this command on a member');
    const repair = ['repair', '--database', 'postgres', '--table', 'public.t', '--from'];
    await expect(member.pgmm(...repair, '2')).rejects.toThrow('only a member can be the source');
    expect(await follower.pgmm(...repair, '1', '--dry-run')).toContain('followers are not compared');
    expect(await follower.pgmm('secret')).toContain('Nothing is left to do');
  });

  it('restarts the follower last, and leaves it out while it is down', async () => {
    expect(await member.pgmm('restart', '--proxy-only', '--dry-run')).toMatch(/order: node 1 .*, node 2 /);
    expect(await member.pgmm('restart', '--proxy-only', '2')).toContain('restarted node 2');
    await follower.stopProxy();
    await expect.poll(() => codesOn(member)).toEqual(['follower-absent']);
    expect(await member.pgmm('restart', '--proxy-only', '--dry-run')).toMatch(/left out\norder: node 1 [^,]*$/);
    await expect(member.pgmm('restart', '--dry-run', '2')).rejects.toThrow('could not connect');
    expect(await member.pgmm('verify')).toContain('node 2 is a follower, and is not compared');
    await expect(follower.pgmm('leave', '--dry-run')).rejects.toThrow('without this follower, use --removed');
    expect(await follower.pgmm('leave', '--dry-run', '--removed')).toContain('would remove the slots');
    expect(await follower.pgmm('adopt', '--lost-log')).toMatch(/start the proxy now\n$/);
    await member.values('INSERT INTO t DEFAULT VALUES');
    await follower.startProxy();
    await untilFollowing();
    await untilEqual();
  });

  it("restores the cluster from the follower's backup", async () => {
    const backup = join(follower.dir, 'backup');
    await follower.pgmm('backup', '--to', backup);
    await member.values('INSERT INTO t DEFAULT VALUES');
    const kept = await ids(member);
    await untilEqual();
    await follower.pgmm('backup', '--point', 'good');
    await member.values('DELETE FROM t');
    await Promise.all([member, follower].map((machine) => machine.stopProxy()));
    const restore = ['restore', '--from', backup, '--wal', follower.directory('wal'), '--to-point', 'good'];
    await expect(follower.pgmm(...restore)).rejects.toThrow('restore the members, and specify --follower-of');
    const [, name] = /on follower 2: .* --follower-of (\S+)/.exec(await member.pgmm(...restore))!;
    await follower.pgmm('restore', '--follower-of', name);
    await follower.pgmm('reclone');
    await Promise.all([startAll([member]), follower.startProxy()]);
    await untilFollowing();
    expect([await ids(member), await ids(follower)]).toEqual([kept, kept]);
  });

  it('continues from the follower after the loss of all members', async () => {
    const { name } = loadConfig(follower.config).cluster;
    await expect(follower.pgmm('force-quorum', '--dry-run', '--force')).rejects.toThrow('the quorum is not lost');
    await member.values('INSERT INTO t SELECT FROM generate_series(1, 500)');
    await untilEqual();
    const kept = await ids(follower);
    const reader = await blockReplay();
    await member.values('INSERT INTO t VALUES (-1)');
    const { committed } = (await askStatus(member.admin)).log;
    await waitFor('node 2 has the log', async () => (await askStatus(follower.admin)).log.committed >= committed);
    await member.stopProxy('SIGKILL');
    await expect.poll(() => codesOn(follower)).toContain('follower-cut-off');
    expect(await follower.pgmm('force-quorum', '--dry-run')).toContain('have acknowledged may be lost');
    await follower.stopProxy('SIGKILL');
    await reader.end();
    // The blocked replay can still prepare its transaction, which would change the plan.
    const sessions = `SELECT pid FROM pg_stat_activity
      WHERE backend_type = 'client backend' AND pid <> pg_backend_pid()`;
    await expect.poll(() => follower.values(sessions, { direct: true })).toEqual([]);

    const output = await follower.pgmm('force-quorum', '--confirm', name);
    expect(output).toMatch(/its data ends at log entry \d+ of 20.*it lacks [12] commit.*may have made later commits/s);
    await startAll([follower]);
    expect(await ids(follower)).toEqual(kept);
    const [next] = await follower.values('INSERT INTO t DEFAULT VALUES RETURNING id');
    expect(next).toBeGreaterThan(kept.at(-1) as number);
    expect(await codesOn(follower)).toEqual([]);
    await member.startProxy();
    await expect.poll(() => codesOn(member)).toEqual(['fenced']);
  });
});
