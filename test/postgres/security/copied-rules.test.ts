import { readFileSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { afterAll, beforeAll, beforeEach, describe, expect, it } from 'vitest';
import { copyHostRules } from '../../../src/cli/join/host-rules.ts';
import { ControlClient } from '../../../src/postgres/control-client.ts';
import { readServerSetup } from '../../../src/proxy/operations/server-setup.ts';
import { BOTH_VERSIONS, startPostgres, type TestPostgres } from '../../support/postgres.ts';

const OWN = 'host all postgres 127.0.0.1/32 trust';
const NEW_INSTALLATION = ['local all all trust', 'host all all \\', '  127.0.0.1/32 trust'];

const RULES = `SELECT type, database, user_name, address, netmask, auth_method, options, error FROM pg_hba_file_rules
  WHERE type IS DISTINCT FROM 'local'`;

describe.each(BOTH_VERSIONS)('the rules that a new node copies, on $name,', ({ postgresBin: bin }) => {
  let postgres: TestPostgres;
  let client: ControlClient;
  let directory: string;

  // The files are never loaded, and the views show them as they are. So one server plays the member and the new node.
  beforeAll(async () => {
    postgres = await startPostgres({ bin });
    const { host, port } = postgres;
    client = new ControlClient({ host, port, user: 'postgres', database: 'postgres', applicationName: 'pgmm test' });
    await client.connect();
    directory = dirname((await client.ask<{ hba_file: string }>('SHOW hba_file')).rows[0].hba_file);
  });
  afterAll(async () => {
    await client.end();
    await postgres.stop();
  });
  beforeEach(() => write('pg_ident.conf'));

  const write = (name: string, ...lines: string[]): void => writeFileSync(join(directory, name), lines.join('\r\n'));
  const read = (name: string): string => readFileSync(join(directory, name), 'utf8');

  function setupOf(...lines: string[]): ReturnType<typeof readServerSetup> {
    write('pg_hba.conf', ...lines);
    const { host, port } = postgres;
    return readServerSetup({ postgres: { host, port, user: 'postgres', database: 'postgres', ssl: 'disable' } });
  }

  async function copy(member: Parameters<typeof copyHostRules>[1], own = NEW_INSTALLATION): Promise<string> {
    write('pg_hba.conf', ...own);
    write('pg_ident.conf');
    const printed: string[] = [];
    await copyHostRules(client, member, true, (text) => printed.push(text));
    return printed.join('\n');
  }

  it('mean what they mean on the member', async () => {
    write('admins', 'ann, "all" # and', '@more');
    write('more', '+"night shift"');
    write('pg_ident.conf', 'unused a b', '"my map" "/^(.*)@example\\.com$" \\1');
    const member = await setupOf(
      OWN,
      'host "replication",sameuser @admins,"@admins" 192.0.2.0/24 reject # why',
      'hostssl all "+odd, ""name""" \\',
      '  192.0.2.0 255.255.255.0 scram-sha-256 clientcert=verify-full',
      'hostnossl /^a/, b all "all" ident map="my map"',
    );
    expect(member.hostLines.slice(1)).toEqual([
      'host "replication",sameuser ann,"all",+"night shift","@admins" 192.0.2.0 255.255.255.0 reject',
      'hostssl all "+odd, ""name""" 192.0.2.0 255.255.255.0 scram-sha-256 clientcert=verify-full',
      'hostnossl /^a/,b all "all" ident map="my map"',
    ]);
    const { rows } = await client.ask(RULES);
    await copy(member);
    expect((await client.ask(RULES)).rows).toEqual(rows);
    expect((await client.ask('SELECT map_name, sys_name, pg_username FROM pg_ident_file_mappings')).rows).toEqual([
      { map_name: 'my map', sys_name: '/^(.*)@example\\.com$', pg_username: '\\1' },
    ]);
  });

  it('include those of other files, where PostgreSQL allows that', async () => {
    write('other.conf', 'host all "all" all reject');
    const setup = setupOf('include other.conf', OWN);
    if (postgres.major < 16) await expect(setup).rejects.toThrow('line 1 of');
    else expect((await setup).hostLines[0]).toBe('host all "all" all reject');
  });

  it('are refused if a line has an error', async () => {
    await expect(setupOf(OWN, 'host all bob all rejcet')).rejects.toThrow(/line 2 of .* cannot be copied: .*rejcet/);
  });

  it('replace the same lines in another order', async () => {
    const reject = 'host all bob 127.0.0.1/32 reject';
    const member = await setupOf(reject, OWN);
    expect(await copy(member, [OWN, reject])).toContain('has the host lines of the cluster now');
    expect(await copy(member, [reject, OWN])).toBe('');
  });

  it("are only printed beside the operator's own", async () => {
    const own = ['host all all 192.0.2.0/24 md5'];
    expect(await copy(await setupOf(OWN), own)).toContain('\n  host all postgres 127.0.0.1 255.255.255.255 trust');
    expect(read('pg_hba.conf')).toBe(own[0]);
  });

  it('leave the file as it was if the new server cannot read them', async () => {
    await expect(copy({ hostLines: ['host all all all of-another-build'] })).rejects.toThrow('of-another-build');
    expect(read('pg_hba.conf')).toBe(NEW_INSTALLATION.join('\r\n'));
  });
});
