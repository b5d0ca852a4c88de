import { statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import pg from 'pg';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { checkPostgres } from '../../../src/cli/check.ts';
import { askStatus } from '../../../src/cli/status/ask.ts';
import { loadConfig } from '../../../src/config/load.ts';
import { PASSWORDS_FILE } from '../../../src/config/own-passwords.ts';
import { Inserters } from '../../support/inserters.ts';
import { Machine, startAll } from '../../support/machine.ts';
import { installedBin } from '../../support/postgres.ts';
import { waitFor } from '../../support/wait-for.ts';

const DIRECT = { direct: true };
const END_ACCESS_SESSION = `SELECT pg_terminate_backend(pid, 30000) FROM pg_stat_activity
WHERE application_name = 'pgmm access'`;
const HOST = '127.0.0.1';

describe("changing the proxy's password under writes", () => {
  let all: Machine[];
  let inserters: Inserters;

  const fileOf = ({ dir }: Machine): string => join(dir, 'password');

  async function configure(password: string, running = all): Promise<void> {
    for (const one of all) writeFileSync(fileOf(one), `${password}\n`);
    for (const one of running) expect(await one.pgmm('reload')).toBe('applied: postgres.password');
  }

  const alter = (password: string): Promise<unknown> => all[0].values(`ALTER ROLE pgmm PASSWORD '${password}'`);

  async function logIn({ port }: Machine, password: string): Promise<true> {
    const client = new pg.Client({ host: HOST, port: port + 3, user: 'pgmm', database: 'postgres', password });
    await client.connect().finally(() => client.end());
    return true;
  }

  /** Makes each proxy log in again, to check the next client's access. */
  async function openConnections(): Promise<void> {
    for (const one of all) {
      await one.values(END_ACCESS_SESSION, DIRECT);
      await one.values('SELECT');
    }
    await inserters.advance(5);
  }

  async function checkOf({ config }: Machine): Promise<string[]> {
    const results = await checkPostgres(loadConfig(config));
    return results.filter(({ name }) => name === 'connection' || name === 'password').map(({ status }) => status);
  }

  beforeAll(async () => {
    all = await Promise.all([1, 2, 3].map(() => Machine.create()));
    await Promise.all(all.map((one) => one.install(installedBin)));
    for (const one of all) {
      await one.values(`CREATE ROLE pgmm LOGIN SUPERUSER PASSWORD 'one'`, DIRECT);
      writeFileSync(join(one.postgresData, 'pg_hba.conf'), 'host all pgmm all scram-sha-256\nhost all all all trust\n');
      await one.values('SELECT pg_reload_conf()', DIRECT);
      writeFileSync(fileOf(one), 'one\n');
      one.configure(all, {
        postgres: { host: HOST, port: one.port + 3, user: 'pgmm', password_file: 'password' },
        session: { workers: one === all[1] ? 2 : 0 },
        apply: { sessions: 2 },
        reclone: { method: 'logical' },
      });
    }
    await startAll(all);
    await all[0].values('CREATE TABLE t (id serial PRIMARY KEY)');
    inserters = new Inserters(all.slice(0, 2));
  });
  afterAll(() => Promise.all(all.map((one) => one.remove())));

  it('shows a refused password in the status until it is accepted again', async () => {
    const [, , three] = all;
    const codes = async (): Promise<string[]> => (await askStatus(three.admin)).findings.map(({ code }) => code);
    const set = (password: string): Promise<unknown> => three.values(`ALTER ROLE pgmm PASSWORD '${password}'`, DIRECT);
    await inserters.advance(5);
    await set('unknown');
    await three.values(END_ACCESS_SESSION, DIRECT);
    // The client makes the proxy log in, whether or not it is then admitted.
    await Promise.allSettled([three.values('SELECT')]);
    await expect.poll(codes, { timeout: 30_000, interval: 200 }).toContain('postgres-login');
    await set('one');
    await expect.poll(codes, { timeout: 30_000, interval: 200 }).not.toContain('postgres-login');
    // The other nodes report the refusal too, if they have compared their roles with those of node 3 in that time.
    for (const one of all) one.log = '';
  });

  it('works if the files come first, with a crash in between', async () => {
    await configure('two');
    await openConnections();
    expect(await checkOf(all[0])).toEqual(['ok', 'warning']);
    await all[2].stopProxy('SIGKILL');
    await startAll([all[2]]);
    await alter('two');
    await openConnections();
    expect(await checkOf(all[0])).toEqual(['ok']);
    for (const one of all) {
      await expect(logIn(one, 'one')).rejects.toMatchObject({ code: '28P01' });
      expect(one.log).not.toMatch(/authentication failed|refuses the password/);
      expect(statSync(join(one.dataDir, PASSWORDS_FILE)).mode & 0o777).toBe(0o600);
    }
  });

  it('works if ALTER ROLE comes first, with a restart in between', async () => {
    await alter('three');
    await inserters.advance(5);
    await all[2].stopProxy();
    await all[2].startProxy();
    await waitFor('the log names the file', () => all[2].log.includes(`password into ${fileOf(all[2])}`));
    await configure('three');
    await all[2].ready();
    await openConnections();
  });

  it('works while a node is absent, also without a reload', async () => {
    await all[2].stopProxy();
    await configure('four', []);
    await alter('four');
    await inserters.advance(5);
    await logIn(all[2], 'three');
    await startAll([all[2]]);
    await logIn(all[2], 'four');
    await openConnections();
  });

  it.runIf(installedBin)('gives the new password to a node that takes a logical copy', async () => {
    await all[2].values(`ALTER ROLE pgmm PASSWORD 'three'`, { ...DIRECT, database: 'template1' });
    await all[2].pgmm('reclone');
    await waitFor('the copy is installed', () => logIn(all[2], 'four'), { timeoutMs: 90_000, everyMs: 500 });
    await all[2].ready();
  });

  it('has failed no insert, and lost none', async () => {
    await inserters.stop();
    const ids = inserters.ids.toSorted((a, b) => a - b);
    for (const one of all) expect(await one.values('SELECT id FROM t ORDER BY id')).toEqual(ids);
  });
});
