import { describe, expect, it } from 'vitest';
import { adviseOnRules } from '../../../../src/session/access/advice.ts';
import type { Advice } from '../../../../src/session/access/advice.ts';
import type { Queries } from '../../../../src/session/access/server-rules.ts';

/** `type database user address method`, as PostgreSQL shows the lines of pg_hba.conf. */
function serverWith(...lines: string[]): Queries {
  const rules = lines.map((text, index) => {
    const [type, databases, users, address, method] = text.split(' ');
    const netmask = address.includes('.') ? '255.255.255.0' : null;
    return JSON.stringify({
      file: '/etc/pg_hba.conf',
      line: index + 1,
      type,
      databases: [databases],
      users: [users],
      netmask,
      method,
      address: address === '-' ? null : address,
      options: [],
      error: null,
    });
  });
  const query = (sql: string): Promise<(string | null)[][]> => {
    if (sql.includes('pg_hba_file_rules')) return Promise.resolve(rules.map((rule) => [rule]));
    if (sql.includes('pg_read_binary_file')) return Promise.resolve([[Buffer.from(lines.join('\n')).toString('hex')]]);
    if (sql.includes('inet_client_addr')) return Promise.resolve([[null, null, 'f']]);
    return Promise.resolve([['app'], ['postgres']]);
  };
  const execute: Queries['execute'] = (_, [user]) => Promise.resolve([['now', JSON.stringify([user]), '[]', '[]']]);
  return { serverVersion: 180_000, query, execute };
}

const postgres = { host: '/run', port: 5432, user: 'postgres', database: 'postgres', ssl: 'disable' } as const;

const advise = (...lines: string[]): Promise<Advice[]> => {
  const config = { databases: ['app'], listen: { host: '0.0.0.0', port: 6432 }, postgres };
  return adviseOnRules(serverWith(...lines), config, 'refuse');
};

const own = 'local all postgres - peer';
const clients = 'host all all 10.0.0.0 scram-sha-256';

describe('advice on pg_hba.conf', () => {
  it("accepts a separate line for the proxy's role", async () => {
    expect(await advise(own, 'local all all - scram-sha-256', clients)).toEqual([]);
  });

  it('covers remote clients of a loopback port if a load balancer reports their addresses', async () => {
    const server = serverWith(own, 'local all all - trust', clients);
    const adviseWith = (more: object): Promise<Advice[]> =>
      adviseOnRules(
        server,
        { databases: ['app'], listen: { host: '127.0.0.1', port: 6432, ...more }, postgres },
        'refuse',
      );
    expect(await adviseWith({})).toEqual([]);
    expect(await adviseWith({ proxyProtocolFrom: ['127.0.0.2'] })).toMatchObject([{ status: 'failed' }]);
  });

  it('reports a failure if a line for clients could not be enforced', async () => {
    const [advice, ...more] = await advise(own, 'local all all - trust', clients);
    expect(more).toEqual([]);
    expect(advice).toMatchObject({
      status: 'failed',
      found: expect.stringContaining('line 3 of pg_hba.conf') as string,
    });
  });
});
