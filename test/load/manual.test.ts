import { execFileSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { findBinaries } from '../../src/cli/dev/binaries.ts';
import { runUser } from '../../src/cli/dev/run-user.ts';
import { Application, appUri } from '../support/application.ts';
import { canHaveHosts, Site, type Host } from '../support/hosts.ts';
import { testedBin } from '../support/postgres.ts';
import { blocksOf, PAGES } from '../unit/docs/pages.ts';

/** SCALE is pgbench's scale factor (68 gives 1 GB). RATE is the transactions per second of each of three clients. */
const SCALE = Number(process.env['PGMM_MANUAL_SCALE'] ?? 1);
const RATE = Number(process.env['PGMM_MANUAL_RATE'] ?? 3);
const PATIENCE = { timeout: 300_000 + SCALE * 10_000 };
const CONFIG = '/etc/pgmm/pgmm.yaml';
const HBA = '/etc/postgresql/15/main/pg_hba.conf';

const INSTALL = 'how-to/install-from-npm';
const TWO_NODES = 'how-to/two-nodes';
const NODES = 'how-to/nodes';
const BACKUP = 'how-to/backup';
const REPAIR = 'how-to/repair';
const RECLONE = 'how-to/reclone';
const UPGRADE = 'how-to/upgrade';

const followed = new Set<string>();
let site: Site;
let token = '';

/** Returns the page's first code block that matches `words`, with the test's backup path and token filled in. */
function block(page: string, words: string | RegExp, language = 'sh'): string {
  const found = blocksOf(`docs/${page}.md`, language).find((text) => new RegExp(words).test(text));
  if (found === undefined) throw new Error(`${page}.md has no block with ${String(words)}`);
  followed.add(found);
  return found.replaceAll('/backup/', `${site.dir}/backup/`).replaceAll(' TOKEN ', ` ${token} `);
}

const fed = (command: string, text: string): string => `${command} <<'END'\n${text}\nEND\n`;
const onEach = (hosts: readonly Host[], script: string, user?: string): Promise<string[]> =>
  Promise.all(hosts.map((host) => host.run(script, user)));
const ready = (hosts: readonly Host[]): Promise<unknown> =>
  onEach(hosts, `timeout ${120 + SCALE * 3} sh -c 'until curl -fs http://127.0.0.1:6434/readyz; do sleep 0.2; done'`);
const transfers = async (host: Host, port?: number): Promise<number> =>
  Number(await site.client.run(`psql -Atc 'SELECT count(*) FROM pgbench_history' ${appUri([host], port)}`));

/**
 * Creates the test site and packs the npm package. The site's hosts cannot reach a registry, so the package is first
 * installed from outside the site to fill npm's cache.
 */
async function newSite(): Promise<void> {
  site = await Site.create();
  const npm = (...words: string[]): string => execFileSync('npm', [...words, '--silent'], { encoding: 'utf8' }).trim();
  const packed = join(site.dir, npm('pack', '--ignore-scripts', '--pack-destination', site.dir));
  npm('install', '--global', '--prefer-offline', '--prefix', join(site.dir, site.client.address), packed);
}

/** Adds a host and runs steps 1 and 2 of the installation. To save time, only the first host unpacks the package. */
async function newMachine(): Promise<Host> {
  const host = await site.add();
  const install = followed.size === 0 ? block(INSTALL, '.tgz') : `cp -al ${site.client.address}/{bin,lib} $HOST`;
  await host.run(install);
  await host.run('pg_createcluster 15 main --start -- --no-sync');
  await host.run(block(INSTALL, 'listen_addresses') + fed(`cat >${HBA}`, block(INSTALL, 'samehost', 'conf')));
  await host.run(block(INSTALL, /^sudo systemctl restart postgresql/));
  return host;
}

async function createDatabase(host: Host, scale: number): Promise<void> {
  await host.run(`psql -c "CREATE USER app PASSWORD 'app'" -c 'CREATE DATABASE app OWNER app'`, 'postgres');
  await site.client.run(`pgbench --initialize --quiet --scale ${scale} ${appUri([host], 5432)}`);
}

async function expectEqual(host: Host, nodes: string): Promise<void> {
  expect(await host.run(block(INSTALL, 'pgmm verify'))).toContain(`the same on ${nodes}`);
}

describe.runIf(canHaveHosts)('the manual, followed word for word while an application writes', PATIENCE, () => {
  let one: Host, two: Host, three: Host, four: Host;
  let application: Application;
  let acknowledged = 0;

  async function withService(): Promise<Host> {
    const host = await newMachine();
    await host.run(block(INSTALL, 'daemon-reload'));
    return host;
  }

  async function joined(): Promise<Host> {
    const host = await withService();
    expect(await host.run(block(INSTALL, 'pgmm join'))).toContain('is a member, and accepts writes');
    application.nodes = [...application.nodes, host];
    return host;
  }

  /** Runs `work` while an application writes, and expects no client error and no lost transaction. */
  async function underLoad(nodes: readonly Host[], work: () => Promise<unknown>): Promise<void> {
    application = new Application(site.client, nodes, 3, RATE);
    const [done] = await Promise.allSettled([work()]);
    const commits = await application.stop();
    if (done.status === 'rejected') throw done.reason;
    expect(commits).toBeGreaterThan(0);
    acknowledged += commits;
    await expect.poll(() => transfers(two), { timeout: 30_000 }).toBe(acknowledged);
  }

  beforeAll(newSite, PATIENCE.timeout);
  afterAll(() => site.remove());

  it('makes a database the first node', async () => {
    one = await withService();
    await createDatabase(one, SCALE);
    await one.run(`psql -c "CREATE USER dba SUPERUSER PASSWORD 'dba'"`, 'postgres');
    token = /--token (\S+)/.exec(await one.run(block(INSTALL, 'pgmm init')))![1];
    await ready([one]);
    // This statement needs every part of the SQL parser, and so tests the versions that npm has installed.
    await site.client.run(`psql -c 'CREATE TABLE made AS SELECT 1' ${appUri([one])}`);
  });

  it('reports the commit of the installed package', async () => {
    const commit = readFileSync('dist/commit.txt', 'utf8').trim();
    expect(commit).toMatch(/^[0-9a-f]{7,}/);
    expect(await one.run('pgmm --version')).toContain(`(commit ${commit},`);
    expect(await one.run('curl -fs http://127.0.0.1:6434/metrics')).toContain(`commit="${commit}"`);
  });

  it('adds two nodes', async () => {
    await underLoad([one], async () => {
      two = await joined();
      three = await joined();
      await one.run(`sed -i 's/^log:/&\\n  slow_commit: 5s/' ${CONFIG}`);
      expect(await one.run(block('how-to/settings', 'pgmm reload'))).toContain('applied: log.slow_commit');
    });
    await expectEqual(one, 'node 1, node 2, node 3');
  });

  it('preloads pg_stat_statements on all nodes, and finds the slowest query', async () => {
    const login = 'export PGHOST=127.0.0.1 PGUSER=dba PGPASSWORD=dba PGDATABASE=app\n';
    await underLoad([one, two, three], () => two.run(login + block('how-to/settings', 'pgmm restart')));
    await one.run(`${login}psql -p 6432 -c 'CREATE EXTENSION pg_stat_statements'`);
    await three.run(`${login}psql -p 6432 -c 'SELECT count(*) FROM generate_series(1, 3e7::int)'`);
    const slowest = block('reference/sql', 'FROM multimaster.statements', 'sql');
    expect(await one.run(login + fed('psql -At -p 6432', slowest))).toMatch(/^SELECT count\(\*\) FROM generate_series/);
  });

  it('checks the indexes of all nodes', async () => {
    await one.run(`PGPASSWORD=dba psql -h 127.0.0.1 -p 6432 -U dba app -c 'CREATE EXTENSION amcheck'`);
    const report = await one.run(block(REPAIR, '--indexes'));
    for (const node of [1, 2, 3]) expect(report).toMatch(new RegExp(`app: node ${node}: checked [1-9]\\d* B-trees`));
  });

  it('repairs a table, and gets the replaced row back', async () => {
    const login = 'export PGHOST=127.0.0.1 PGUSER=app PGPASSWORD=app\n';
    await one.run(`${login}psql -p 6432 app -c 'CREATE TABLE orders (id int PRIMARY KEY)'`);
    await three.run(`psql app -c 'SET multimaster.guard = off' -c 'INSERT INTO orders VALUES (7)'`, 'postgres');
    await expect(one.run(block(REPAIR, 'pgmm verify'))).rejects.toThrow('public.orders');
    await underLoad([one, two, three], async () => {
      const file = /on that node in (.*)/.exec(await one.run(block(REPAIR, '--dry-run')))![1];
      expect(await three.run(login + block(REPAIR, 'COPY saved').replace('FILE', file))).toContain('COPY 1');
    });
  });

  it('replaces the log and the data of a node', async () => {
    await underLoad([one, two], async () => {
      await three.run('sudo systemctl stop pgmm; rm -r /var/lib/pgmm/raft');
      await three.run(block(RECLONE, '--lost-log'));
      await three.run(block(RECLONE, 'reclone'));
      await ready([three]);
    });
    await expectEqual(one, 'node 1, node 2, node 3');
  });

  it('replaces a machine that has died', async () => {
    await three.switchOff();
    await underLoad([one, two], async () => {
      three = await withService();
      const output = await three.run(block(NODES, 'replace --node'), 'postgres');
      const command = /pgmm nodes add.*/.exec(output)![0];
      for (const host of [one, two]) await host.run(command, 'postgres');
      await three.run('sudo systemctl restart postgresql; sudo systemctl enable --now pgmm');
      await ready([three]);
      expect(await three.run(block(NODES, 'replace --alter'), 'postgres')).toContain('is a member');
    });
  });

  it('adds a fourth node, and lets the first leave', () =>
    underLoad([one, two, three], async () => {
      four = await joined();
      await one.run(block(NODES, /maintenance on.*\n.*disable/));
      for (const host of [two, three, four]) await host.run(block(NODES, 'nodes remove'), 'postgres');
      await one.run(block(NODES, 'leave --removed'), 'postgres');
    }));

  it('restarts a node', () =>
    underLoad([two, three, four], async () => {
      await two.run(block(NODES, 'restart postgresql'));
    }));

  it('restarts all nodes', () => underLoad([two, three, four], () => three.run(block(NODES, /^sudo pgmm restart/))));

  it('upgrades each proxy', () =>
    underLoad([two, three, four], async () => {
      for (const host of [two, three, four]) await host.run(block(UPGRADE, '.tgz'));
    }));

  it('takes the cluster back to before a table was dropped', async () => {
    const all = [two, three, four];
    await two.run('install -d -o postgres backup backup/wal');
    await two.run(fed('psql', block(BACKUP, 'archive_mode', 'sql')), 'postgres');
    await two.run('sudo systemctl stop pgmm postgresql; sudo systemctl start postgresql pgmm');
    await ready(all);
    await underLoad(all, () => two.run(block(BACKUP, '--to '), 'postgres'));
    await site.client.run(`psql -c 'DROP TABLE pgbench_history' ${appUri([two])}`);
    await two.run(`pgmm backup --config ${CONFIG} --point now`, 'postgres');
    await onEach(all, 'sudo systemctl stop pgmm');
    const listed = await two.run(/\$ (.*)/.exec(block(BACKUP, '--list', 'console'))![1], 'postgres');
    const before = Number(/(\d+) +\S+ +DROP TABLE/.exec(listed)?.[1]) - 1;
    await onEach(all, block(BACKUP, '--to-index').replace('index 9050', `index ${before}`), 'postgres');
    await onEach(all, 'sudo systemctl start pgmm');
    await ready(all);
    expect(await transfers(four)).toBe(acknowledged);
  });

  it("upgrades each PostgreSQL's major version", async () => {
    const { initdb } = await findBinaries({ bin: testedBin, user: runUser(), print: console.log });
    const newServer = `cd; ln -s ${dirname(initdb)} next.bin
      next.bin/initdb --no-sync --pwfile <(echo PASSWORD) next; cp ${HBA} next
      echo "listen_addresses = '*'\nunix_socket_directories = '/var/run/postgresql'" >>next/postgresql.conf`;
    await underLoad([two, three, four], async () => {
      for (const host of [two, three, four]) {
        await host.run(block(UPGRADE, 'stop pgmm postgresql'));
        await host.run(newServer, 'postgres');
        await host.run(`sudo systemctl start postgresql\n${block(UPGRADE, 'pgmm replace')}`);
      }
    });
    await expectEqual(two, 'node 2, node 3, node 4');
  });

  it('goes back to plain PostgreSQL', async () => {
    await two.run(block(NODES, /^.*maintenance on.*\n$/));
    await onEach([three, four], 'sudo systemctl stop pgmm');
    await two.run(block(NODES, 'postgres pgmm leave'));
    expect(await transfers(two, 5432)).toBe(acknowledged);
  });
});

describe.runIf(canHaveHosts)("the manual's other ways", PATIENCE, () => {
  beforeAll(newSite, PATIENCE.timeout);
  afterAll(() => site.remove());

  it('make two nodes and a witness from files that the operator has written', async () => {
    const [one, two, witness] = [await newMachine(), await newMachine(), await newMachine()];
    await createDatabase(one, 1);
    await one.run(
      `psql -c 'ALTER SYSTEM SET wal_level = logical' -c 'ALTER SYSTEM SET max_prepared_transactions = 240'`,
      'postgres',
    );
    await one.run('sudo systemctl restart postgresql');
    await two.run(block('tools/standby', 'pg_basebackup'));
    const entry = (n: number): string =>
      `- { id: ${n}, peer: { host: 10.0.0.${n}, port: 6433 }, postgres: { host: 10.0.0.${n}, port: 5432 } }`;
    const cluster = `cluster: { name: app, secret: ${'a1'.repeat(16)} }`;
    const config = [
      cluster,
      'databases: [app]',
      'admin: { host: 0.0.0.0, access: token }',
      'nodes:',
      entry(1),
      entry(2),
      block(TWO_NODES, 'witness', 'yaml'),
    ];
    for (const [n, host] of [one, two, witness].entries())
      await host.run(fed(`mkdir /etc/pgmm; cat >${CONFIG}`, [`node: ${n + 1}`, ...config].join('\n')));
    await onEach([one, two], block(INSTALL, 'daemon-reload'));
    await expect(two.run('pgmm check', 'postgres')).rejects.toThrow('a standby is read-only');
    await two.run(block('tools/standby', 'pg_promote'));
    await onEach([one, two], 'sudo systemctl enable --now pgmm');
    await witness.run(block(TWO_NODES, 'useradd'));
    await ready([one, two]);
    await expectEqual(one, 'node 1, node 2');
    await one.switchOff();
    const write = `psql -c 'INSERT INTO pgbench_history DEFAULT VALUES' ${appUri([two])}`;
    await expect.poll(() => site.client.run(write), { timeout: 60_000 }).toContain('INSERT 0 1');

    const newSecret = `sed -i -E 's/secret: [^ ,}]+/secret: ${'5e'.repeat(32)}/' ${CONFIG}; sudo pgmm reload`;
    for (const host of [two, witness]) expect(await host.run(newSecret)).toContain('applied: cluster.secret');
    await two.run(block('how-to/secrets', '--finish'));
    expect(await site.client.run(write)).toContain('INSERT 0 1');
  });

  it('run the playground, and a router before it', async () => {
    await site.client.run(`pgmm dev up &>up.log &
      timeout 120 sh -c 'until curl -fs --fail-early "http://127.0.0.1:630[1-3]/readyz"; do sleep 0.2; done'`);
    const sessions = await site.client.run(`pgmm router --metrics 6435 127.0.0.1:6001 &>router.log &
      trap "kill $!" EXIT
      timeout 120 sh -c 'until curl -fso /dev/null http://127.0.0.1:6435/readyz; do sleep 0.2; done'
      ${fed('psql -h 127.0.0.1 -U postgres -q', `LISTEN changes;\n\\! ${block('how-to/router', '/sessions')}`)}`);
    expect(JSON.parse(sessions)).toMatchObject([
      { application: 'psql', reason: expect.stringMatching(/listen/i) as string },
    ]);
    expect(await site.client.run(block('tutorial/playground', 'dev down'))).toContain('member');
  });

  it('leave out only what needs a clone, or has a test of its own', () => {
    // adoption.test.ts and recovery.test.ts run the commands of the excluded pages.
    const pages = PAGES.filter((page) => !/three-servers|lost-majority|convert-standbys|^docs\/tools/.test(page));
    const left = pages.flatMap((page) => blocksOf(page, 'sh')).filter((text) => !followed.has(text));
    expect(
      left.filter(
        (text) =>
          !/npm run|npm test|npx |npm pack|^openssl|^pgmm adopt|^pg_recvlogical|pgmm import|--rehearse|--witness/.test(
            text,
          ),
      ),
    ).toEqual([]);
  });
});
