import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import type { ClusterStatus } from '../../src/admin/status.ts';
import { Machine } from '../support/machine.ts';
import { installedBin } from '../support/postgres.ts';
import { waitFor } from '../support/wait-for.ts';

const DIRECT = { direct: true };

describe.skipIf(installedBin === undefined)('a primary with standbys', () => {
  let one: Machine, two: Machine, three: Machine;
  let credentials: string[];
  const init = (...more: string[]) =>
    one.pgmm('init', ...one.options, '--alter-system', '--database', 'postgres', ...more);
  const joinWith = (machine: Machine, ...more: string[]) =>
    machine.pgmm('join', ...machine.options, '--alter-system', ...more);
  const setting = async (name: string) => (await one.values(`SHOW ${name}`, DIRECT))[0];
  const streaming = (count: number) =>
    expect
      .poll(() => one.values('SELECT FROM pg_stat_replication WHERE sync_priority > 0', DIRECT))
      .toHaveLength(count);
  const bypasses = async () => ((await (await fetch(`${one.admin}/status`)).json()) as ClusterStatus).bypasses.count;
  async function restart(machine: Machine): Promise<void> {
    await machine.stopPostgres();
    await machine.startPostgres();
  }

  beforeAll(async () => {
    [one, two, three] = [await Machine.create(), await Machine.create(), await Machine.create()];
    const plain = { wal_level: 'replica', max_prepared_transactions: '0', wal_retrieve_retry_interval: '200' };
    await one.install(installedBin, { ...plain, synchronous_standby_names: 'FIRST 2 (*)' });
    await two.follow(one, 'two');
  });
  afterAll(() => Promise.all([one, two, three].map((machine) => machine.remove())));

  it('is checked before anything changes', async () => {
    await expect(two.pgmm('init', ...two.options)).rejects.toThrow('begin on its primary');
    await expect(init()).rejects.toThrow('too few standbys are connected');
    await three.follow(one, 'three');
    await streaming(2);
    await one.values('CREATE TABLE t (id serial PRIMARY KEY)', DIRECT);
    const patroni = await one.connect(DIRECT);
    await patroni.query(`SET application_name = 'Patroni heartbeat'`);
    await expect(init()).rejects.toThrow('Patroni manages this server');
    await patroni.end();
    const prepare = /pgmm join (--prepare .*) --start/.exec(await init().catch(String))![1].split(' ');
    expect(readFileSync(join(one.postgresData, 'postgresql.auto.conf'), 'utf8')).not.toContain('=');
    // The third server stays unprepared.
    await joinWith(two, ...prepare);
    await restart(two);
    await streaming(2);
    credentials = /--member \S+ --token \S+/.exec(await init('--standbys-prepared'))![0].split(' ');
    await restart(one);
    await one.startProxy();
    await one.ready();
    expect(await setting('synchronous_standby_names')).toBe('FIRST 2 ("three", "two")');
  });

  it('does not promote a standby that lacks a commit', async () => {
    await waitFor(
      'the standby has the proxy',
      async () => (await two.values('TABLE multimaster.membership', DIRECT))[0],
    );
    await two.values(`ALTER SYSTEM SET recovery_min_apply_delay = '1h'`, DIRECT);
    await two.values('SELECT pg_reload_conf()', DIRECT);
    await expect.poll(() => two.values('SHOW recovery_min_apply_delay', DIRECT)).toEqual(['1h']);
    await one.values('INSERT INTO t VALUES (-1)', DIRECT);
    await expect(joinWith(two, ...credentials)).rejects.toThrow(/may lack commits.*replay up to.*is delayed/);
    expect(await two.values('SELECT pg_is_in_recovery()', DIRECT)).toEqual([true]);
    await two.values('ALTER SYSTEM RESET recovery_min_apply_delay', DIRECT);
    await two.values('SELECT pg_reload_conf()', DIRECT);
  });

  it('promotes it later, resumes after an interruption, and keeps its files', async () => {
    expect(await joinWith(two, ...credentials)).toMatch(
      /on node 1, synchronous_standby_names is empty.*dropped slot two/s,
    );
    await one.values('INSERT INTO t DEFAULT VALUES');
    writeFileSync(join(two.dataDir, 'promotion.json'), JSON.stringify({ primary: 1, slot: 'two' }));
    await expect(two.pgmm('run')).rejects.toThrow('has not finished');
    await joinWith(two);
    expect(existsSync(join(two.dataDir, 'reclone-request'))).toBe(false);
    await two.startProxy();
    await two.ready();
    await two.values('INSERT INTO t DEFAULT VALUES');
    const state = `SELECT concat(count(*), ' ', pg_relation_filepath('t')) FROM t`;
    expect([await two.values(state), await bypasses()]).toEqual([await one.values(state), 0]);
  });

  it('raises the limits of an unconfigured standby, and raises the alarm for a late direct write', async () => {
    await expect(joinWith(three, ...credentials)).rejects.toThrow('restart PostgreSQL');
    await restart(three);
    await joinWith(three, ...credentials);
    await three.startProxy();
    await three.ready();
    expect(await one.pgmm('verify')).toContain('the same on node 1, node 2, node 3');
    expect(await one.values(`SELECT FROM pg_replication_slots WHERE slot_type = 'physical'`, DIRECT)).toEqual([]);
    await one.values('INSERT INTO t VALUES (-2)', DIRECT);
    await expect.poll(bypasses).toBe(1);
  });

  it('does not mistake a promoted node for a copy or a restored server', async () => {
    await expect(three.pgmm('leave', '--copy')).rejects.toThrow('slots of a node');
    await expect(three.pgmm('force-quorum', '--point-in-time')).rejects.toThrow(
      'not restored: it is still on timeline 2',
    );
  });
});
