/** Follows the manual's pages on moving in and recovering, with the Debian package under systemd. */
import { execFileSync } from 'node:child_process';
import { resolve } from 'node:path';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { appUri } from '../support/application.ts';
import { canHaveHosts, Site, type Host } from '../support/hosts.ts';
import { has } from '../support/programs.ts';
import { blocksOf } from '../unit/docs/pages.ts';

const [CONVERT, BACKREST, STANDBY] = ['how-to/convert-standbys', 'tools/pgbackrest', 'tools/standby'];
const SOON = { timeout: 150_000, interval: 500 };
const MEMBER = 'is a member, and accepts writes';
const COUNT = 'SELECT count(*) FROM orders';

const canRun = canHaveHosts && has('systemd', 'pgbackrest', 'micromamba');

describe.runIf(canRun)('a primary with standbys', () => {
  let site: Site;
  let one: Host, two: Host, three: Host, spare: Host;
  const target = { wrong: '', right: '', count: '' };

  const block = (page: string, words: string, language = 'sh'): string =>
    blocksOf(`docs/${page}.md`, language)
      .find((text) => text.includes(words))!
      .replaceAll('/backup/', `${site.dir}/backup/`);
  /** Runs a text as an interactive shell does, which continues after a failure. */
  async function paste(host: Host, text: string): Promise<string> {
    const output = await host.run(`set +e\n${text}`);
    if (process.env['PGMM_SHOW_OUTPUT'] !== undefined) console.log(`${host.address}$ ${text}\n${output}`);
    return output;
  }
  const printed = (command: string, output: string): string => new RegExp(`sudo pgmm ${command} .*`).exec(output)![0];
  const psql = (where: string, sql: string): string => `psql -qAtX -v ON_ERROR_STOP=1 ${where} <<'END'\n${sql}\nEND`;
  const direct = async (host: Host, sql: string) => (await host.run(psql('app', sql), 'postgres')).trim();
  const ask = async (host: Host, sql: string) => (await site.client.run(psql(appUri([host]), sql))).trim();
  const insert = (host: Host) => ask(host, 'INSERT INTO orders DEFAULT VALUES');

  async function newMachine(): Promise<Host> {
    const host = await site.add({ hasSystemd: true });
    await host.run(`pg_createcluster 15 main -o listen_addresses='*' -o fsync=on -- --no-sync
      printf 'host %s 10.0.0.0/24 scram-sha-256\\n' 'all all' 'replication postgres' \
        >>/etc/postgresql/15/main/pg_hba.conf
      systemctl start postgresql@15-main
      dpkg -i pgmm_*.deb
      install -d -o postgres backup /var/log/pgbackrest
      cat >/etc/pgbackrest.conf <<'END'\n${block(BACKREST, 'repo1-path', 'ini')}lock-path=/run/postgresql\nEND`);
    return host;
  }

  beforeAll(async () => {
    site = await Site.create();
    execFileSync(resolve('packaging/debian/build'), [site.dir], { stdio: ['ignore', 'ignore', 'pipe'] });
    [one, two, three, spare] = await Promise.all([1, 2, 3, 4].map(newMachine));
    const roles = `ALTER ROLE postgres PASSWORD 'PASSWORD'; CREATE USER app PASSWORD 'app';
      CREATE DATABASE app OWNER app`;
    await one.run(psql('postgres', roles), 'postgres');
    await direct(one, 'SET ROLE app; CREATE TABLE orders (id bigserial PRIMARY KEY, at timestamptz DEFAULT now())');
    await paste(one, block(BACKREST, 'stanza-create'));
    await direct(one, `ALTER SYSTEM SET synchronous_standby_names = 'ANY 1 (*)'; SELECT pg_reload_conf()`);
    for (const [at, host] of [two, three].entries())
      await paste(host, block(STANDBY, 'pg_basebackup').replace(' -R', ` -R -C -S standby${at}`));
  });
  afterAll(() => site.remove());

  it('becomes a cluster under writes', async () => {
    const uri = 'postgresql://app:app@10.0.0.1:6432,10.0.0.1:5432/app';
    const writer = site.client.run(`until [ -e stop ]; do sleep 0.3
      /usr/lib/postgresql/15/bin/psql -qAt ${uri} -c 'INSERT INTO orders DEFAULT VALUES RETURNING id' || true; done`);
    try {
      const prepare = printed('join --prepare', await paste(one, block(CONVERT, '--dry-run')));
      for (const host of [two, three]) await paste(host, prepare);
      const line = printed('join', await paste(one, block(CONVERT, '--standbys-prepared')));
      await direct(one, 'SET multimaster.guard = off; INSERT INTO orders VALUES (-1)');
      for (const host of [two, three]) expect(await paste(host, line)).toContain(MEMBER);
    } finally {
      await site.client.run('touch stop');
    }
    const acknowledged = (await writer).trim().split('\n');
    expect(acknowledged.length).toBeGreaterThan(20);
    for (const host of [one, two, three])
      expect((await ask(host, 'SELECT id FROM orders')).split('\n')).toEqual(
        expect.arrayContaining([...acknowledged, '-1']),
      );
    const report = await paste(one, block(CONVERT, 'verify'));
    expect(report).toContain('the same on node 1, node 2, node 3');
    expect(report).not.toMatch(/WARNING +(slot|synchronous)/);
    const pauses = 'SELECT at - lag(at) OVER (ORDER BY at) FROM orders ORDER BY 1 DESC NULLS LAST LIMIT 3';
    console.log(`the longest pauses of the writes:\n${await ask(one, pauses)}`);
  });

  it('preloads a library with "pgmm restart", and a routed session sees no error', async () => {
    const hosts = [one, two, three];
    const onAll = (sql: string) => Promise.all(hosts.map((host) => direct(host, sql)));
    const before = Number(await ask(one, COUNT));
    const session = '/usr/lib/postgresql/15/bin/psql -qAt -v ON_ERROR_STOP=1 postgresql://app:app@127.0.0.1:7432/app';
    const writer = spare.run(`pgmm router --listen 7432 10.0.0.1 10.0.0.2 10.0.0.3 &>router.log &
      trap "kill $!" EXIT
      until pg_isready -q -h 127.0.0.1 -p 7432; do sleep 0.3; done
      until [ -e restarted ]; do echo 'INSERT INTO orders DEFAULT VALUES RETURNING id;'; sleep 0.1; done | ${session}`);
    try {
      await expect.poll(async () => Number(await ask(one, COUNT)), SOON).toBeGreaterThan(before);
      await onAll(`ALTER SYSTEM SET shared_preload_libraries = 'pg_stat_statements'`);
      // The proxy must load an upgraded program.
      await three.run(`sed -i '1a console.log("upgraded " + process.argv[2]);' /usr/lib/pgmm/bin/pgmm.js`);
      expect(await paste(two, block('how-to/nodes', 'pgmm restart'))).toMatch(/^restarted node \d, \d, \d$/m);
    } finally {
      await three.run('sed -i /upgraded/d /usr/lib/pgmm/bin/pgmm.js; touch restarted');
    }
    const count = String(before + (await writer).trim().split('\n').length);
    expect(await onAll(COUNT)).toEqual([count, count, count]);
    expect(await onAll('SHOW shared_preload_libraries')).toEqual(hosts.map(() => 'pg_stat_statements'));
    expect(await three.run('cat /var/log/pgmm.log')).toContain('upgraded run');
    for (const host of hosts)
      expect(await host.run('cat /proc/$(head -1 /run/postgresql/15-main.pid)/cgroup')).toContain('postgresql@15-main');
  });

  it('stops its restart at a server that does not start, and resumes', async () => {
    await direct(one, `ALTER SYSTEM SET shared_preload_libraries = 'missing'`);
    const advice = 'sudo systemctl start postgresql@15-main';
    await expect(paste(two, 'sudo pgmm restart 1')).rejects.toThrow(advice);
    await insert(two);
    await one.run(`sed -i s/missing/pg_stat_statements/ /var/lib/postgresql/15/main/postgresql.auto.conf; ${advice}`);
    expect(await paste(three, 'sudo pgmm restart --resume')).toContain('restarted node 1\n');
    await insert(one);
  });

  it('has its restore rehearsed from both kinds of backup', async () => {
    await one.run('pgbackrest --stanza=node backup; pgmm backup --to backup/monday; mkdir backup/wal', 'postgres');
    const backedUp = await ask(one, COUNT);
    await insert(one);
    target.wrong = await ask(one, `SELECT now() + '1 s'`);
    await expect.poll(() => ask(one, `SELECT now() > '${target.wrong}'`), SOON).toBe('t');
    for (const host of [one, two, three]) await insert(host);
    [target.count, target.right] = [await ask(one, COUNT), await ask(one, 'SELECT now()')];
    await one.run('pgbackrest --stanza=node check', 'postgres');

    const write = `${COUNT}; SET ROLE app; INSERT INTO orders SELECT FROM generate_series(1, 100000)`;
    await paste(spare, block('how-to/backup', '--rehearse'));
    expect(await direct(spare, write)).toBe(backedUp);
    await paste(spare, block(BACKREST, 'leave --copy'));
    expect(await direct(spare, write)).toBe(target.count);
    expect(await one.run(`find backup/repository/archive -name '00000002*'`)).toBe('');
    await expect(paste(two, block('how-to/backup', '--rehearse'))).rejects.toThrow('has the data of a node');
  });

  it('is restored to a wrong time and to the right one, and has three nodes again', async () => {
    await ask(two, 'DELETE FROM orders');
    const restore = (time: string) => paste(one, block(BACKREST, 'TIME').replace('TIME', time));
    const stop = (hosts: Host[]) => Promise.all(hosts.map((host) => paste(host, block(BACKREST, 'stop pgmm'))));
    await stop([one, two, three]);
    await expect(paste(one, 'sudo pgmm force-quorum --point-in-time --start --confirm app')).rejects.toThrow(
      'was not restored',
    );
    await expect(restore('no time')).rejects.toThrow('ERROR');
    const wrong = await restore(target.wrong);
    expect(wrong).toContain('last replayed commit');
    expect(Number(await direct(one, COUNT))).toBe(Number(target.count) - 3);
    await paste(two, printed('join', await paste(one, printed('force-quorum', wrong))));

    await stop([one, two]);
    const line = printed('join', await paste(one, printed('force-quorum', await restore(target.right))));
    for (const host of [two, three]) expect(await paste(host, line)).toContain(MEMBER);
    for (const host of [one, two, three]) expect(await ask(host, COUNT)).toBe(target.count);
    for (const host of [one, two, three]) await insert(host);
    expect(await paste(one, 'sudo pgmm verify')).toContain('the same on node 1, node 2, node 3');
  });

  it('continues from a standby, with a former machine and a witness', async () => {
    await paste(spare, block(STANDBY, 'pg_basebackup'));
    await ask(three, 'INSERT INTO orders SELECT FROM generate_series(1, 100)');
    const [count, highest] = [await ask(one, COUNT), Number(await ask(one, 'SELECT max(id) FROM orders'))];
    await expect.poll(() => direct(spare, COUNT), SOON).toBe(count);
    await paste(spare, block(STANDBY, 'pg_dump'));
    await Promise.all([one.switchOff(), three.switchOff()]);
    await paste(spare, block(STANDBY, 'pg_promote'));
    await expect(direct(spare, 'SET ROLE app; DELETE FROM orders')).rejects.toThrow('pgmm leave --copy');
    const line = printed('join', await paste(spare, block(STANDBY, 'init --copy')));
    expect(await paste(two, line)).toContain(MEMBER);
    const witness = await newMachine();
    const next = `psql -qAt -v ON_ERROR_STOP=1 -c 'CREATE USER app' -f app.sql \
      -c "SELECT nextval('public.orders_id_seq')"`;
    expect(Number((await witness.run(next, 'postgres')).trim().split('\n').at(-1))).toBeGreaterThan(highest);
    const asWitness = block('how-to/two-nodes', '--witness').replace(/.*--start/, line);
    expect(await paste(witness, asWitness)).toContain('is a witness, and votes');
    await paste(two, 'sudo pgmm status');
    await spare.switchOff();
    const added = `INSERT INTO orders DEFAULT VALUES RETURNING id > ${highest}`;
    await expect.poll(() => ask(two, added), SOON).toBe('t');
  });
});
