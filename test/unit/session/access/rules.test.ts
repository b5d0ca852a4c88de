import { describe, expect, it } from 'vitest';
import { covers, isWithin, plainAddress } from '../../../../src/session/access/addresses.ts';
import { examineRules } from '../../../../src/session/access/examine.ts';
import type { ClientOrigins } from '../../../../src/session/access/examine.ts';
import { firstRule } from '../../../../src/session/access/rules.ts';
import type { Applicant, HbaRule, Origin } from '../../../../src/session/access/rules.ts';
import { checkClient } from '../../../../src/session/access/verdict.ts';

/** Lines as in pg_hba.conf, with the mask as a word of its own. */
function rules(...lines: string[]): HbaRule[] {
  return lines.map((text, index) => {
    const [type, databases, users, ...rest] = text.split(/ +/);
    const address = type === 'local' ? null : (rest.shift() ?? null);
    const netmask = /^[0-9a-f:.]+$/.test(rest[0]) ? (rest.shift() ?? null) : null;
    const [method, ...options] = rest;
    return {
      file: 'pg_hba.conf',
      line: index + 1,
      type: type as HbaRule['type'],
      address,
      netmask,
      method,
      options,
      databases: databases.split(','),
      users: users.split(','),
    };
  });
}

const applicant = (user: string, more: Partial<Applicant> = {}): Applicant => ({
  user,
  database: 'shop',
  physical: false,
  roles: new Set([user]),
  databasePatterns: new Set(),
  userPatterns: new Set(),
  ...more,
});

const from = (address: string | undefined, more: Partial<Origin> = {}): Origin => ({
  address,
  encrypted: false,
  networks: [{ address: '10.0.0.1', netmask: '255.255.255.0' }],
  ...more,
});

const SOCKET = from(undefined);

describe('addresses', () => {
  it.each<[string, string, string, boolean]>([
    ['10.1.2.3', '10.1.0.0', '255.255.0.0', true],
    ['10.2.2.3', '10.1.0.0', '255.255.0.0', false],
    ['10.9.2.3', '10.1.2.0', '255.0.255.0', true],
    ['::1', '::1', 'ffff:ffff:ffff:ffff:ffff:ffff:ffff:ffff', true],
    ['2001:db8::7', '2001:db8::', 'ffff:ffff::', true],
    ['fe80::1%eth0', 'fe80::', 'ffc0::', true],
    ['10.1.2.3', '::', '::', false],
    ['::ffff:10.1.2.3', '::ffff:a01:203', 'ffff:ffff:ffff:ffff:ffff:ffff:ffff:ffff', true],
  ])('%s within %s and %s: %s', (address, network, netmask, expected) => {
    expect(isWithin(address, { address: network, netmask })).toBe(expected);
  });

  it('are treated as IPv4 if a dual-stack listener reports them as IPv4-mapped', () => {
    expect(plainAddress('::ffff:10.1.2.3')).toBe('10.1.2.3');
    expect(plainAddress('::1')).toBe('::1');
  });

  it('are tested for containing other ranges', () => {
    const wide = { address: '10.0.0.0', netmask: '255.0.0.0' };
    const narrow = { address: '10.1.0.0', netmask: '255.255.0.0' };
    expect([covers(wide, narrow), covers(narrow, wide), covers(wide, wide)]).toEqual([true, false, true]);
  });
});

describe('the rule that applies', () => {
  const lines = rules(
    'local all all peer',
    'hostssl all all all scram-sha-256',
    'hostnossl sameuser all samehost md5',
    'host samerole all samenet md5',
    'host replication all all md5',
    'host all +staff .example.com md5',
    'host all /^app all md5',
  );
  it.each<[string, Applicant, Origin, number | undefined]>([
    ['a socket', applicant('ann'), SOCKET, 1],
    ['TLS', applicant('ann'), from('192.0.2.1', { encrypted: true }), 2],
    ['sameuser on the same host', applicant('shop'), from('10.0.0.1'), 3],
    ['sameuser from elsewhere', applicant('shop'), from('192.0.2.1'), undefined],
    ['samerole in the same network', applicant('ann', { roles: new Set(['ann', 'shop']) }), from('10.0.0.9'), 4],
    ['a walsender without a database', applicant('ann', { physical: true }), from('10.0.0.1'), 5],
    [
      'a group by name',
      applicant('ann', { roles: new Set(['ann', 'staff']) }),
      from('192.0.2.1', { hostName: 'A.Example.com' }),
      6,
    ],
    ['a pattern', applicant('app1', { userPatterns: new Set(['/^app']) }), from('192.0.2.1'), 7],
  ])('is found for %s', (_what, who, origin, line) => {
    expect(firstRule(lines, who, origin)?.line).toBe(line);
  });
});

describe('a client whose address has no line', () => {
  const verdictFor = (proxyMethod: string, unlisted: 'refuse' | 'password', more: string[] = []): string => {
    const parties = { applicant: applicant('ann'), client: from('192.0.2.1'), proxy: SOCKET };
    const verdict = checkClient(rules(`local all all ${proxyMethod}`, ...more), parties, unlisted);
    return verdict.type === 'admitted' ? verdict.proof : verdict.error.message;
  };

  it('is refused, unless the fallback is enabled and PostgreSQL asks for a password', () => {
    const none = 'no pg_hba.conf entry for host "192.0.2.1", user "ann", database "shop", no encryption';
    expect(verdictFor('scram-sha-256', 'refuse')).toBe(none);
    expect(verdictFor('scram-sha-256', 'password')).toBe('sasl');
    expect(verdictFor('trust', 'password')).toBe(none);
    expect(verdictFor('peer', 'password')).toBe(none);
    expect(verdictFor('scram-sha-256', 'password', ['host all all all reject'])).toMatch(/rejects connection/);
  });
});

describe('each method of pg_hba.conf for the client, beside each for its proxy', () => {
  const METHODS = [
    ...['trust', 'reject', 'password', 'md5', 'scram-sha-256', 'ldap', 'radius', 'pam', 'bsd', 'oauth'],
    ...['gss', 'sspi', 'ident', 'peer', 'cert', 'md5 clientcert=verify-ca', 'of-a-later-version'],
  ];
  /**
   * For each authentication method of the client's rule, the methods of the proxy's rule under which the client is
   * admitted. All other combinations are refused.
   */
  const ADMITTED: Readonly<Partial<Record<string, readonly string[]>>> = {
    trust: METHODS.filter((method) => method !== 'reject'),
    password: ['password', 'md5', 'scram-sha-256', 'md5 clientcert=verify-ca'],
    md5: ['md5', 'scram-sha-256', 'md5 clientcert=verify-ca'],
    'scram-sha-256': ['md5', 'scram-sha-256', 'md5 clientcert=verify-ca'],
    ...Object.fromEntries(['ldap', 'radius', 'pam', 'bsd', 'oauth'].map((method) => [method, [method]])),
  };

  it.each(METHODS)('%s', (method) => {
    const parties = { applicant: applicant('ann'), client: from('192.0.2.1'), proxy: SOCKET };
    const admits = (applied: string): boolean =>
      checkClient(rules(`local all all ${applied}`, `host all all all ${method}`), parties, 'refuse').type ===
      'admitted';
    expect(METHODS.filter(admits)).toEqual(ADMITTED[method] ?? []);
  });
});

describe('rules that are checked before any client connects', () => {
  const problemsOf = (lines: HbaRule[], reach: ClientOrigins = 'anywhere', proxy = SOCKET): string[] =>
    examineRules({
      rules: lines,
      clientOrigins: reach,
      proxy,
      offersTls: false,
      ownRole: 'postgres',
      applicants: ['postgres', 'app', 'any other role'].map((user) => applicant(user)),
    }).map(({ problem, own, applied, users, isForAll }) =>
      [problem, own.line, applied?.line ?? '-', isForAll ? 'for all' : users.join()].join(' '),
    );

  it('are reported where PostgreSQL requires weaker authentication of the proxy', () => {
    // Debian's default pg_hba.conf.
    expect(
      problemsOf(
        rules('local all postgres peer', 'local all all peer', 'host all all 127.0.0.1 255.255.255.255 scram-sha-256'),
      ),
    ).toEqual(['less 3 1 for all', 'less 3 2 for all']);
    // The default pg_hba.conf of the Docker image.
    const docker = rules(
      'local all all trust',
      'host all all 127.0.0.1 255.255.255.255 trust',
      'host all all all scram-sha-256',
    );
    expect(problemsOf(docker)).toEqual(['less 3 1 for all']);
    expect(problemsOf(docker, [from('127.0.0.1')])).toEqual([]);
  });

  it('may leave out the role of the proxy', () => {
    const lines = rules('local all postgres peer', 'local all all scram-sha-256', 'host all all all scram-sha-256');
    expect(problemsOf(lines)).toEqual(['less 3 1 postgres']);
    expect(problemsOf([...rules('host all all all scram-sha-256'), ...lines.slice(0, 2)])).toEqual([
      'less 1 1 postgres',
    ]);
  });

  it('are ignored if an earlier rule matches', () => {
    const lines = [
      'local all all trust',
      'host all all 10.0.0.0 255.0.0.0 trust',
      'host all all 10.1.0.0 255.255.0.0 md5',
    ];
    expect(problemsOf(rules(...lines))).toEqual([]);
  });

  it("are reported if their method is unsupported, or the proxy's connection would be rejected", () => {
    expect(problemsOf(rules('host all all all gss'))).toEqual(['unjudgeable 1 - for all']);
    expect(problemsOf(rules('host all all all md5', 'local all all reject'))).toEqual(['no-way 1 2 for all']);
  });
});
