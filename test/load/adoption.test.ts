/** Runs the manual's commands verbatim for the Debian package, the loss of the majority, and third-party tools. */
import { execFileSync } from 'node:child_process';
import { resolve } from 'node:path';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { appUri } from '../support/application.ts';
import { canHaveHosts, Site, type Host } from '../support/hosts.ts';
import { has } from '../support/programs.ts';
import { blocksOf } from '../unit/docs/pages.ts';

const TUTORIAL = 'tutorial/three-servers';
const LOST = 'how-to/lost-majority';
const BACKREST = 'tools/pgbackrest';
const SOON = { timeout: 40_000, interval: 500 };

/** A script that makes a server look like one in production, with TLS, two databases and custom settings. */
const IN_USE = `
psql <<'SQL'
ALTER SYSTEM SET listen_addresses = '*';
ALTER SYSTEM SET timezone = 'Europe/Berlin';
ALTER SYSTEM SET work_mem = '16MB';
ALTER SYSTEM SET search_path = "$user", public, "Other";
ALTER ROLE postgres PASSWORD 'PASSWORD';
CREATE USER app PASSWORD 'app' CREATEDB;
CREATE DATABASE app OWNER app;
CREATE DATABASE shop OWNER app;
\\c app
SET ROLE app;
CREATE TABLE written (node int, n int, PRIMARY KEY (node, n));
CREATE UNLOGGED TABLE cache (id int PRIMARY KEY);
INSERT INTO cache VALUES (1), (2);
CREATE FUNCTION announce() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NOTIFY cached; RETURN NULL; END';
CREATE TRIGGER announce AFTER INSERT ON cache EXECUTE FUNCTION announce();
SQL
printf 'hostssl %s 10.0.0.0/24 scram-sha-256\\n' 'all all' 'replication postgres' >>/etc/postgresql/15/main/pg_hba.conf`;

const canRun = canHaveHosts && has('haproxy', 'pgbouncer', 'pgbackrest', 'micromamba');

describe.runIf(canRun)('a server in use, with the Debian package', () => {
  let site: Site;
  let one: Host, two: Host, three: Host;
  let nodes: Host[];

  function block(page: string, words: string, language = 'sh'): string {
    const found = blocksOf(`docs/${page}.md`, language).find((text) => text.includes(words));
    if (found === undefined) throw new Error(`${page}.md has no block with ${words}`);
    return found.replaceAll('/backup/', `${site.dir}/backup/`);
  }

  const write = (file: string, text: string): string => `cat >${file} <<'END'\n${text}\nEND\n`;
  const joinLineIn = (output: string): string => /sudo pgmm join .*/.exec(output)![0];
  const ask = async (uri: string, sql: string): Promise<string> =>
    (await site.client.run(`psql -qAtX -v ON_ERROR_STOP=1 ${uri} <<'END'\n${sql}\nEND`)).trim();
  const onAll = (sql: string, database = 'app'): Promise<string[]> =>
    Promise.all(nodes.map((host) => ask(appUri([host]).replace('/app?', `/${database}?`), sql)));
  const expectOnAll = async (sql: string, expected: string, database?: string): Promise<void> =>
    expect(await onAll(sql, database)).toEqual(nodes.map(() => expected));

  /** Adds a host that runs Debian's PostgreSQL with a self-signed certificate. */
  async function newServer(): Promise<Host> {
    const host = await site.add();
    await host.run(
      `cd /var/lib/postgresql
      sudo -u postgres openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes \
        -subj /CN=node -keyout key -out crt
      pg_createcluster 15 main -- --no-sync
      printf "%s = '%s'\\n" ssl on ssl_cert_file $PWD/crt ssl_key_file $PWD/key >/etc/postgresql/15/main/conf.d/ssl.conf
      sudo systemctl start postgresql`,
    );
    return host;
  }

  async function newMachine(): Promise<Host> {
    const host = await newServer();
    await host.run(block(TUTORIAL, 'apt install').replace('_amd64', '_*'));
    return host;
  }

  beforeAll(async () => {
    site = await Site.create();
    execFileSync(resolve('packaging/debian/build'), [site.dir], { stdio: ['ignore', 'ignore', 'pipe'] });
  });
  afterAll(() => site.remove());

  it('becomes three nodes by two commands on each machine', async () => {
    nodes = [one, two, three] = [await newMachine(), await newMachine(), await newMachine()];
    await one.run(IN_USE, 'postgres');
    await one.run('sudo systemctl restart postgresql');
    const line = joinLineIn(await one.run(block(TUTORIAL, 'pgmm init')));
    expect(`${line.replace(/(?<=--token )\S+/, 'TOKEN')}\n`).toBe(block(TUTORIAL, 'pgmm join'));
    await expect(two.run(line.replace(/--token \d/, '--token 9'))).rejects.toThrow('wrong or has expired');
    for (const host of [two, three]) expect(await host.run(line)).toContain('is a member, and accepts writes');
    await expect.poll(() => one.run(block(TUTORIAL, 'pgmm status')), SOON).toMatch(/\(3 of 3 nodes\).*accepts writes/);
    for (const host of nodes) expect(await host.run('cat /var/log/pgmm.log')).not.toMatch(/WARN|ERROR/);
    expect(await three.run('sudo pgmm check')).toContain(' 0 failed');
  });

  it('keeps its TLS, settings, unlogged tables and notifying functions', async () => {
    const settings = `SELECT current_setting('timezone'), current_setting('work_mem'), current_setting('search_path')`;
    await expectOnAll(settings, 'Europe/Berlin|16MB|"$user", public, "Other"');
    for (const answer of await onAll('\\conninfo')) expect(answer).toContain('SSL connection');
    await ask(appUri([two]), 'INSERT INTO cache VALUES (3)');
    await expectOnAll('SELECT count(*) FROM cache', '3');
  });

  it('has room for another database, and works with the tools for all databases', async () => {
    await ask(appUri([three]), 'CREATE DATABASE further');
    const names = `SELECT string_agg(datname, ' ' ORDER BY datname) FROM pg_database`;
    await expectOnAll(names, 'app further postgres shop template0 template1', 'further');
    const output = await site.client.run(`export PGHOST=${two.address} PGPORT=6432 PGUSER=postgres PGPASSWORD=PASSWORD
      psql -l; pg_dumpall; vacuumdb --all`);
    for (const part of ['List of databases', 'CREATE DATABASE shop', 'vacuuming database "template1"'])
      expect(output).toContain(part);
  });

  it('imports a database that only one server has', async () => {
    await two.run(
      `psql -c 'CREATE DATABASE wiki OWNER app TEMPLATE template0' -c "ALTER DATABASE wiki SET work_mem = '1MB'"
      psql wiki -c 'SET ROLE app' -c 'CREATE TABLE pages (id serial PRIMARY KEY); INSERT INTO pages DEFAULT VALUES'`,
      'postgres',
    );
    await expect(ask(appUri([two]).replace('/app?', '/wiki?'), 'SELECT')).rejects.toThrow('pgmm import');
    await two.run(block('how-to/move-a-database', 'pgmm import'));
    await expectOnAll(`SELECT id, current_setting('work_mem') FROM pages`, '1|1MB', 'wiki');
  });

  it("shows another node's settings and maintenance, and refuses to drain the quorum", async () => {
    const setZone = (zone: string): Promise<string> =>
      three.run(`psql -c "ALTER SYSTEM SET timezone = '${zone}'" -c 'SELECT pg_reload_conf()'`, 'postgres');
    await setZone('Asia/Tokyo');
    await three.run('sudo pgmm maintenance on');
    await expect.poll(() => one.run('sudo pgmm status'), SOON).toMatch(/in maintenance.*timezone is 'Asia\/Tokyo'/s);
    for (const command of ['maintenance on', 'reclone'])
      await expect(two.run(`sudo pgmm ${command}`)).rejects.toThrow('bring node 3 back first, or use --force');
    await expect(two.run(block(LOST, '--dry-run'))).rejects.toThrow('the quorum is not lost');
    await setZone('Europe/Berlin');
    await three.run('sudo pgmm maintenance off');
  });

  it('serves pgbouncer behind HAProxy, and a standby', async () => {
    await site.client.run(`${write('/etc/haproxy/haproxy.cfg', block('tools/haproxy', 'listen', 'conf'))}
      ${write('/etc/pgbouncer/pgbouncer.ini', block('tools/pgbouncer', 'pool_mode', 'ini'))}
      echo '"app" "app"' >/etc/pgbouncer/userlist.txt
      haproxy -D -f /etc/haproxy/haproxy.cfg
      sudo -u postgres pgbouncer /etc/pgbouncer/pgbouncer.ini &>/var/log/pgbouncer.log &`);
    const pooled = 'postgresql://app:app@127.0.0.1:6543/app';
    await expect.poll(() => ask(pooled, 'SELECT 1'), SOON).toBe('1');
    const standby = await newServer();
    await standby.run(block('tools/standby', 'pg_basebackup'));
    await site.client.run(`pgbench -iq -I dtGp ${pooled}; pgbench -n -c 4 -t 10 --max-tries 20 ${pooled}`);
    const count = 'SELECT count(*) FROM pgbench_history';
    await expectOnAll(count, '40');
    await expect.poll(() => standby.run(`psql -Atc '${count}' app`, 'postgres'), SOON).toBe('40\n');
    await standby.switchOff();
  });

  it('survives two lost nodes, adds two new ones, and fences one that returns', async () => {
    const inserts = (node: number): string =>
      `seq 100000 | sed 's/.*/INSERT INTO written VALUES (${node}, &) RETURNING concat(node, chr(32), n);/'`;
    const writers = nodes.map((host, at) =>
      site.client.run(
        `${inserts(at + 1)} | psql -qAt -v ON_ERROR_STOP=1 ${appUri([host])} >acknowledged.${at} || true`,
      ),
    );
    const fewest = 'SELECT min(count) >= 20 AND count(*) = 3 FROM (SELECT count(*) FROM written GROUP BY node) c';
    await expect.poll(() => ask(appUri([one]), fewest), SOON).toBe('t');
    await Promise.all(
      [two, three].map((host) => host.run('kill -KILL $(</run/pgmm.pid); pg_ctlcluster 15 main stop -m immediate')),
    );
    await expect.poll(() => one.run('sudo pgmm status'), SOON).toMatch(/\(1 of 3 nodes\): does not .*force-quorum/s);
    const writable = appUri([one]).replace('?', '?target_session_attrs=read-write&');
    await expect(ask(writable, 'SELECT')).rejects.toThrow('session is read-only');

    const plan = await one.run(block(LOST, '--dry-run'));
    await expect(one.run('sudo pgmm force-quorum --start')).rejects.toThrow('nothing was changed');
    const line = joinLineIn(await one.run(block(LOST, '--confirm')));
    await Promise.all(writers);
    await two.switchOff();
    const [four, five] = [await newMachine(), await newMachine()];
    for (const host of [four, five]) expect(await host.run(line)).toContain('is a member, and accepts writes');
    await expect.poll(() => one.run('sudo pgmm status'), SOON).toMatch(/\(3 of 3 nodes\).*accepts writes/);

    // The lost node 3 returns after its node ID was given to a new machine.
    await three.run('sudo systemctl start postgresql pgmm');
    await expect.poll(() => three.run('sudo pgmm status'), SOON).toContain('pgmm token --join');
    await expect(ask(appUri([three]), 'SELECT')).rejects.toThrow('is fenced');
    expect(await three.run(await one.run(block(LOST, 'token --join')))).toContain('node 4 is a member');
    await expect.poll(() => one.run('sudo pgmm status'), SOON).toMatch(/\(4 of 4 nodes\).*accepts writes/);

    nodes = [one, four, five, three];
    for (const [at, host] of nodes.entries()) await ask(appUri([host]), `INSERT INTO written VALUES (0, ${at})`);
    const rows = await ask(appUri([one]), `SELECT concat(node, ' ', n) FROM written ORDER BY 1`);
    await expectOnAll(`SELECT concat(node, ' ', n) FROM written ORDER BY 1`, rows);
    const kept = new Set(rows.split('\n'));
    const acknowledged = (await site.client.run('cat acknowledged.*')).trim().split('\n');
    const missing = acknowledged.filter((row) => !kept.has(row));
    console.log(`${acknowledged.length} inserts were acknowledged, ${missing.length} are missing:\n${plan}`);
    expect(acknowledged.length).toBeGreaterThan(50);
    for (const row of missing) expect(plan).toMatch(new RegExp(`IN DOUBT.*from node ${row.split(' ')[0]};.*written`));
  });

  it('is restored from the repository of pgBackRest, and then runs alone', async () => {
    await one.run(`install -d -o postgres backup /var/log/pgbackrest
      ${write('/etc/pgbackrest.conf', `${block(BACKREST, 'repo1-path', 'ini')}lock-path=/run/postgresql`)}
      ${block(BACKREST, 'stanza-create')}`);
    await expect.poll(() => ask(appUri([one]), 'INSERT INTO cache VALUES (4)'), SOON).toBe('');
    // pgBackRest compares whole seconds, and needs a backup that ended before the target.
    const later = await ask(appUri([one]), "SELECT now() + '1 s'");
    await expect.poll(() => ask(appUri([one]), `SELECT now() > '${later}'`), SOON).toBe('t');
    const time = await ask(appUri([one]), 'SELECT now()');
    await ask(appUri([three]), 'DELETE FROM cache');
    await one.run('pgbackrest --stanza=node check', 'postgres');
    for (const host of nodes) await host.run('sudo systemctl stop pgmm');
    const plan = await one.run(block(BACKREST, 'TIME').replace('TIME', time));
    await three.run(joinLineIn(await one.run(/sudo pgmm force-quorum .*/.exec(plan)![0])));
    nodes = [one, three];
    await expectOnAll('SELECT count(*) FROM cache', '4');

    await one.run('sudo systemctl stop pgmm; sudo pgmm leave --removed --force');
    expect(await ask(appUri([one], 5432), 'INSERT INTO cache VALUES (5); SELECT count(*) FROM cache')).toBe('5');
  });
});
