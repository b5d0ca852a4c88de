import { readFileSync, writeFileSync } from 'node:fs';
import { Socket } from 'node:net';
import pg from 'pg';
import { afterAll, beforeAll, describe, expect, it, onTestFinished } from 'vitest';
import { ServerConnection } from '../../../src/postgres/connection.ts';
import { readFacts } from '../../../src/session/access/server-rules.ts';
import { BOTH_VERSIONS } from '../../support/postgres.ts';
import { startSessionProxy } from '../session/session-proxy.ts';
import type { SessionProxy } from '../session/session-proxy.ts';

interface Caller {
  readonly user: string;
  readonly password?: string;
  readonly database?: string;
  readonly from?: string;
  readonly replication?: string;
}

/** A socket that connects from the given local address. */
class SocketFrom extends Socket {
  readonly #address: string;

  constructor(address: string) {
    super();
    this.#address = address;
  }

  override connect(...args: unknown[]): this {
    const [port, host] = args as [number, string];
    return super.connect({ port, host, localAddress: this.#address });
  }
}

/** Tries to log in, and returns the session's user name or the error. */
async function outcome(port: number, { from = '127.0.0.1', ...caller }: Caller): Promise<string> {
  const options = { host: '127.0.0.1', port, database: 'postgres', password: '', ...caller };
  const client = new pg.Client({ ...options, stream: () => new SocketFrom(from) });
  client.on('error', () => undefined);
  try {
    await client.connect();
    if (caller.replication !== undefined) return 'a walsender';
    return (await client.query<{ who: string }>('SELECT session_user AS who')).rows[0].who;
  } catch (error) {
    const { code = '', message } = error as { code?: string; message: string };
    return `${code} ${message}`;
  } finally {
    await client.end().catch(() => undefined);
  }
}

describe.each(BOTH_VERSIONS)('client access on $name', ({ postgresBin: bin }) => {
  let proxy: SessionProxy;
  let admin: pg.Client;
  let file: string;
  let original: string;

  beforeAll(async () => {
    proxy = await startSessionProxy({ bin, settings: { max_wal_senders: '4' } });
    admin = await proxy.postgres.connect();
    await admin.query(`CREATE ROLE staff; CREATE ROLE ann LOGIN PASSWORD 'a' IN ROLE staff; CREATE ROLE bob LOGIN SUPERUSER PASSWORD 'b';
      CREATE ROLE walter LOGIN REPLICATION PASSWORD 'w'; SET password_encryption = md5; CREATE ROLE mia LOGIN PASSWORD 'm'`);
    file = (await admin.query<{ hba_file: string }>('SHOW hba_file')).rows[0].hba_file;
    original = readFileSync(file, 'utf8');
  });
  afterAll(async () => {
    await proxy.stop();
  });

  /** Writes and loads a pg_hba.conf with these lines, after the lines that admit the test's own connections. */
  const rule = async (...lines: string[]): Promise<void> => {
    writeFileSync(file, ['host all postgres 127.0.0.1/32 trust', 'local all postgres trust', ...lines, ''].join('\n'));
    await proxy.postgres.reload();
  };

  const same = async (...callers: Caller[]): Promise<string[]> => {
    const through = [];
    for (const caller of callers) {
      const plain = await outcome(proxy.postgres.port, caller);
      through.push(await outcome(proxy.port, caller));
      expect(through.at(-1), JSON.stringify(caller)).toBe(plain);
    }
    return through;
  };

  it('is the same through the proxy: passwords, groups, databases, addresses', async () => {
    await rule(
      'local all,replication all scram-sha-256',
      'host all bob 127.0.0.3/32 reject',
      'host all +staff 127.0.0.0/30 scram-sha-256',
      'host sameuser,replication all 127.0.0.1 255.255.255.255 scram-sha-256',
      'host all bob samehost scram-sha-256',
      'host replication walter localhost scram-sha-256',
    );
    const [ann, wrong, bobFrom3, none] = await same(
      { user: 'ann', password: 'a' },
      { user: 'ann', password: 'x' },
      { user: 'bob', password: 'b', from: '127.0.0.3' },
      { user: 'mia', password: 'm' },
      { user: 'ann', password: 'a', from: '127.0.0.9' },
      { user: 'bob', password: 'b' },
      { user: 'nobody', password: 'b' },
      { user: 'walter', password: 'w', replication: 'true' },
      { user: 'walter', password: 'w', replication: 'true', from: '127.0.0.7' },
      { user: 'walter', password: 'w', replication: 'database' },
      { user: 'ann', password: 'a', database: 'missing' },
    );
    expect(ann).toBe('ann');
    expect(wrong).toMatch(/^28P01/);
    expect(bobFrom3).toBe(
      '28000 pg_hba.conf rejects connection for host "127.0.0.3", user "bob", database "postgres", no encryption',
    );
    expect(none).toMatch(/^28000 no pg_hba.conf entry for host "127.0.0.1", user "mia"/);
  });

  it('is refused if PostgreSQL would request weaker authentication behind the proxy', async () => {
    await rule('local all all trust', 'host all mia all trust', 'host all all all scram-sha-256');
    expect(await outcome(proxy.port, { user: 'ann', password: 'a' })).toMatch(/^28000 PostgreSQL would request weaker/);
    await same({ user: 'mia' });
    await rule('local all all scram-sha-256', 'host all all all ident');
    expect(await outcome(proxy.port, { user: 'bob', password: 'b' })).toBe(
      '28000 ident authentication does not work through pg-multimaster',
    );
  });

  it('requires SCRAM where the rule does, whatever password type the role has', async () => {
    await rule('local all all md5', 'host all all all scram-sha-256');
    await same({ user: 'ann', password: 'a' });
    expect(await outcome(proxy.port, { user: 'mia', password: 'm' })).toMatch(/^28000 PostgreSQL requested weaker/);
    await rule('local all all md5', 'host all all all md5');
    await same({ user: 'ann', password: 'a' }, { user: 'mia', password: 'm' }, { user: 'mia', password: 'x' });
  });

  it('runs nothing that arrives before authentication', async () => {
    await rule('local all all trust', 'host all all all trust');
    await admin.query('CREATE TABLE probe (a int)');
    // Change the file without a reload: pg_hba_file_rules then shows SCRAM, while PostgreSQL still applies trust.
    const lines = readFileSync(file, 'utf8');
    writeFileSync(file, lines.replaceAll('all all trust', 'all all scram-sha-256'));
    await admin.query(`SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name = 'doorkeeper'`);
    expect(await outcome(proxy.port, { user: 'bob' })).toMatch(/^28000 PostgreSQL requested weaker/);
    expect(await outcome(proxy.port, { user: 'bob', replication: 'database' })).toMatch(
      /^28000 PostgreSQL requested weaker/,
    );
    writeFileSync(file, lines);
    await proxy.postgres.reload();
  });

  it('keeps the old rules while the file is invalid, as PostgreSQL does', async () => {
    await rule('local all all scram-sha-256', 'host all ann all scram-sha-256');
    await same({ user: 'ann', password: 'a' });
    await rule('nonsense');
    await same({ user: 'ann', password: 'a' }, { user: 'bob', password: 'b' });
    writeFileSync(file, original);
    await proxy.postgres.reload();
  });

  it('supports regular expressions, where PostgreSQL does', async () => {
    await rule('local all all scram-sha-256', 'host "/^post(gres)?$" "/^a.n$" all scram-sha-256');
    const [ann] = await same({ user: 'ann', password: 'a' }, { user: 'bob', password: 'b' });
    expect(ann.startsWith('28000')).toBe(proxy.postgres.major < 16);
  });

  it('takes a quoted keyword for a name, also in a list from another file', async () => {
    await admin.query(`CREATE ROLE "all" LOGIN; CREATE ROLE "+staff" LOGIN; CREATE ROLE "@ann" LOGIN`);
    writeFileSync(`${file}.names`, '"all", \\\n "+staff" # ann\n');
    await rule(
      'local all all trust',
      'host "replication","sameuser","all" all all trust',
      'host all all "all" trust',
      `host all @${file}.names,"@ann" \\`,
      '  all trust',
    );
    const callers = ['all', '+staff', '@ann', 'ann'].map((user) => ({ user }));
    const outcomes = await same(...callers, { user: 'walter', replication: 'true' }, { user: 'bob', database: 'bob' });
    expect(outcomes.map((text) => text.split(' ')[0])).toEqual(['all', '+staff', '@ann', '28000', '28000', '28000']);
  });

  it('is checked by a query that is not planned again for each client', async () => {
    const { host, port } = proxy.postgres;
    const options = { host, port, user: 'postgres', database: 'postgres', applicationName: 'pgmm test' };
    const connection = await ServerConnection.connect(options);
    onTestFinished(() => connection.end());
    const rolesOf = async (user: string): Promise<string[]> =>
      [...(await readFacts(connection, { user, database: 'postgres', physical: false }, [])).applicant.roles].sort();
    const odd = `o'dd\\ "é" $1`;
    await admin.query(`CREATE ROLE ${admin.escapeIdentifier(odd)} IN ROLE ann`);
    const expected = [['ann', 'staff'], ['bob'], [], ['ann', odd, 'staff']];
    for (let round = 0; round < 5; round++)
      expect(await Promise.all(['ann', 'bob', 'nobody', odd].map(rolesOf))).toEqual(expected);
    expect(await connection.query('SELECT generic_plans >= 10 FROM pg_prepared_statements')).toEqual([['t']]);
  });

  it('lets PostgreSQL report a missing database, and reports an uncoordinated one after login', async () => {
    await rule('local all all scram-sha-256', 'host all all all scram-sha-256');
    await admin.query('CREATE DATABASE elsewhere');
    await same(
      { user: 'ann', password: 'a', database: 'missing' },
      { user: 'ann', password: 'x', database: 'elsewhere' },
    );
    expect(await outcome(proxy.port, { user: 'ann', password: 'a', database: 'elsewhere' })).toBe(
      '0A000 database "elsewhere" is not coordinated by this cluster',
    );
  });
});
