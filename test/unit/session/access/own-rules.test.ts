import { expect, it } from 'vitest';
import { accessAddresses, accessNames } from '../../../../src/config/access-lists.ts';
import type { AccessRule } from '../../../../src/config/schema.ts';
import type { Caller } from '../../../../src/session/access/caller.ts';
import { checkAccessRules } from '../../../../src/session/access/own-rules.ts';

const ANN: Caller = { user: 'ann', database: 'shop', physical: false, address: '10.1.2.3', encrypted: false };

it.each<[Omit<AccessRule, 'action'>, Partial<Caller>, string]>([
  [{ addresses: ['10.1.2.3'] }, {}, 'allowed'],
  [{ addresses: ['10.1.2.0/31'] }, {}, 'refused'],
  [{ addresses: ['::1', '10.0.0.0/8'] }, { address: '::ffff:10.1.2.3' }, 'allowed'],
  [{ addresses: ['::/0'] }, {}, 'refused'],
  [{ addresses: ['fe80::/10'] }, { address: 'fe80::1%eth0' }, 'allowed'],
  [{ addresses: ['0.0.0.0/0'] }, { address: undefined }, 'refused'],
  [{ users: ['a*'], databases: ['shop'] }, {}, 'allowed'],
  [{ users: ['an'] }, {}, 'refused'],
  [{ databases: ['shop'] }, { physical: true }, 'refused'],
  [{ users: ['ann'] }, { physical: true }, 'allowed'],
  [{ users: ['bob', 'all'], databases: ['all'], addresses: ['all'] }, {}, 'allowed'],
  [{ addresses: ['all'] }, { address: '::1' }, 'allowed'],
  [{ addresses: ['all'] }, { address: undefined }, 'refused'],
  [{ databases: ['all'] }, { physical: true }, 'refused'],
  [{ users: ['"all"'] }, {}, 'refused'],
  [{ users: ['"all"'] }, { user: 'all' }, 'allowed'],
  [{ users: ['"a*"'] }, {}, 'refused'],
  [{ databases: ['"replication"'] }, { database: 'replication' }, 'allowed'],
])('by a rule that allows %j, a client with %j is %s', (rule, caller, verdict) => {
  expect(checkAccessRules([{ ...rule, action: 'allow' }], { ...ANN, ...caller }).type).toBe(verdict);
});

it.each([
  ...['+staff', '/^app', '@admins', 'ALL', 'ann,bob'].map((entry) => ['role', entry] as const),
  ...['sameuser', 'samerole', 'replication', '/^app', '@shops', 'All'].map((entry) => ['database', entry] as const),
])('refuses the %s %s, which would match nobody, unless it is quoted', (kind, entry) => {
  expect(accessNames(kind).safeParse([entry]).error?.issues[0].message).toContain(`write '"${entry}"'`);
  expect(accessNames(kind).safeParse([`"${entry}"`, 'all', 'a*', 'ann@example.com']).success).toBe(true);
});

it('accepts all among addresses, but no other keyword', () => {
  expect(accessAddresses().safeParse(['all', '10.0.0.0/8']).success).toBe(true);
  expect(accessAddresses().safeParse(['samenet']).error?.issues[0].message).toContain('expected an IP address');
});
