import { expect, it } from 'vitest';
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
])('by a rule that allows %j, a client with %j is %s', (rule, caller, verdict) => {
  expect(checkAccessRules([{ ...rule, action: 'allow' }], { ...ANN, ...caller }).type).toBe(verdict);
});
