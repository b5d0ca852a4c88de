import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import { get } from 'node:http';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { loadConfig } from '../../src/config/load.ts';
import { TestAuthority } from '../support/certificates.ts';
import { Inserters } from '../support/inserters.ts';
import { Machine, startAll } from '../support/machine.ts';
import { installedBin } from '../support/postgres.ts';
import { waitFor } from '../support/wait-for.ts';

const DIRECT = { direct: true };

/** The donor of a logical copy needs pg_dump, which the PostgreSQL build from npm lacks. */
describe.skipIf(installedBin === undefined)('a cluster that requires peer_tls, while a client writes', () => {
  let one: Machine, two: Machine, three: Machine, spare: Machine;
  let authority: TestAuthority;
  let member: string[];
  let load: Inserters;

  async function certificate({ port }: Machine): Promise<string[]> {
    const name = `node${port}.test`;
    const { cert, key } = await authority.issue(name);
    return [
      '--peer-ca-file',
      authority.file,
      '--peer-cert-file',
      cert,
      '--peer-key-file',
      key,
      '--certificate-name',
      name,
    ];
  }

  /**
   * Runs the command `words` on the machine, runs the `pgmm nodes add` that it prints on `others`, and starts the
   * machine.
   */
  async function enter(machine: Machine, others: readonly Machine[], ...words: string[]): Promise<void> {
    const output = await machine.pgmm(...words, ...member, ...machine.options, ...(await certificate(machine)));
    const [, command, entry] = /pgmm (nodes add.*) --config \S+ '(.+)'/.exec(output) ?? [];
    expect(output.includes('nodes add')).toBe(others.length > 0);
    for (const other of others) expect(await other.pgmm(...command.split(' '), entry)).not.toContain('restart');
    await startAll([machine]);
    expect(await machine.pgmm(words[0])).toContain('is a member, and accepts writes');
    await load.advance(5);
  }

  beforeAll(async () => {
    [one, two, three, spare] = await Promise.all([1, 2, 3, 4].map(() => Machine.create()));
    await Promise.all([one, two, three, spare].map((machine) => machine.install(installedBin)));
    authority = await TestAuthority.create(one.dir);
    await one.values('CREATE TABLE t (id serial PRIMARY KEY)', DIRECT);
    // PostgreSQL versions name the per-partition constraints of this foreign key differently. `pgmm verify` must not
    // report that as a difference.
    await one.values('CREATE TABLE p (n int PRIMARY KEY) PARTITION BY LIST (n)', DIRECT);
    await one.values('CREATE TABLE p1 PARTITION OF p DEFAULT', DIRECT);
    await one.values('CREATE TABLE f (n int REFERENCES p)', DIRECT);
    await one.values('CREATE EXTENSION hstore', DIRECT);
    await one.pgmm('init', ...one.options, ...(await certificate(one)));
    writeFileSync(join(one.dir, 'secret'), loadConfig(one.config).cluster.secret);
    member = ['--member', one.admin, '--secret-file', join(one.dir, 'secret')];
    await startAll([one]);
    await one.values('CREATE TYPE span AS RANGE (subtype = text)');
    load = new Inserters([one]);
  });
  afterAll(() => Promise.all([one, two, three, spare].map((machine) => machine.remove())));

  it('asks other machines for the token, but not for health checks', async () => {
    const token = (await one.pgmm('token')).trim();
    const answer = (path: string, authorization = ''): Promise<number | undefined> =>
      new Promise((resolve, reject) => {
        const options = { localAddress: '127.0.0.2', headers: { authorization }, agent: false };
        get(one.admin + path, options, (response) => resolve(response.resume().statusCode)).on('error', reject);
      });
    for (const path of ['/', '/status', '/metrics']) {
      const shown = ['', 'Bearer wrong', `Bearer ${token}`, `Basic ${btoa(`anyone:${token}`)}`];
      expect(await Promise.all(shown.map((header) => answer(path, header)))).toEqual([401, 401, 200, 200]);
    }
    expect(await answer('/readyz')).toBe(200);
  });

  it('grows by join', async () => {
    await expect(two.pgmm('join', ...member, ...two.options)).rejects.toThrow('requires peer_tls');
    writeFileSync(
      one.config,
      readFileSync(one.config, 'utf8').replace(/^listen:/m, '$&\n  proxy_protocol_from: [127.0.0.9]'),
    );
    await one.pgmm('reload');
    await one.values('INSERT INTO p VALUES (1)', DIRECT);
    await enter(two, [], 'join');
    expect(loadConfig(two.config).session).toMatchObject({ drainTimeout: 60_000, readmissionTimeout: 5000 });
    writeFileSync(two.config, readFileSync(two.config, 'utf8').replace('  join: automatic', '  join: manual'));
    await two.pgmm('reload');
    await enter(three, [two], 'join');
  });

  it('reports a direct write only if a copy lacks it', async () => {
    const hasAlarm = (): boolean => existsSync(join(one.dataDir, 'bypasses.json'));
    expect(await three.values('TABLE p')).toEqual([1]);
    expect(hasAlarm()).toBe(false);
    await one.values('UPDATE p SET n = n', DIRECT);
    await waitFor('the write is recorded', hasAlarm);
  });

  it('replaces a dead machine with a new one', async () => {
    await three.values('INSERT INTO t DEFAULT VALUES');
    await three.stopProxy('SIGKILL');
    await enter(spare, [one, two], 'replace', '--node', '3');
    for (const { config } of [two, spare]) expect(loadConfig(config).listen.proxyProtocolFrom).toEqual(['127.0.0.9']);
    await spare.values('INSERT INTO t DEFAULT VALUES');
  });

  it('replaces the oldest PostgreSQL version with the newest', async () => {
    await spare.stopProxy();
    await spare.install();
    await spare.pgmm('replace');
    await startAll([spare]);
    await spare.values('INSERT INTO t DEFAULT VALUES');
    // Only the newest PostgreSQL version stores NOT NULL as a named constraint.
    await spare.values('CREATE TABLE u (n int NOT NULL)');
    await load.stop();
    const verified = await one.pgmm('verify');
    expect(verified).toContain('the same on');
    expect(verified).not.toContain('type OID');
    expect(await spare.values('SELECT count(*)::int FROM t')).toEqual([load.ids.length + 3]);
  });

  it('continues without its first node, which becomes an ordinary server', async () => {
    load = new Inserters([two]);
    await load.advance(5);
    const before = readFileSync(two.config, 'utf8');
    await expect(two.pgmm('nodes', 'remove', '1', '--wait', '0')).rejects.toThrow('node 1 is still running');
    await one.stopProxy();
    expect(await two.pgmm('nodes', 'remove', '1', '--dry-run')).toContain('would continue with nodes 2, 3');
    expect(readFileSync(two.config, 'utf8')).toBe(before);
    for (const machine of [two, two, spare])
      expect(await machine.pgmm('nodes', 'remove', '1')).toContain('continues with nodes 2, 3');
    expect(await (await fetch(`${two.admin}/metrics`)).text()).not.toContain('node="1"');

    await one.startProxy();
    await waitFor('it is refused', () => one.log.includes('node 1 is not listed under'));
    await one.stopProxy('SIGKILL');
    await load.advance(5);
    await load.stop();
    await one.pgmm('leave', '--removed');
    expect(await one.values("SELECT nextval('t_id_seq') > max(id) FROM t", DIRECT)).toEqual([true]);
  });

  it('counts only the remaining nodes toward the majority', async () => {
    await two.stopProxy('SIGKILL');
    await spare.pgmm('nodes', 'remove', '2');
    await spare.ready();
    expect(await spare.values('INSERT INTO t VALUES (0) RETURNING id')).toEqual([0]);
    expect(await spare.values('SELECT id FROM t')).toEqual(expect.arrayContaining(load.ids));
  });
});
