import { readFileSync } from 'node:fs';
import { expect, it } from 'vitest';
import { acceptInvitation, askToJoin, introduction, Invitations } from '../../../src/admin/invitation.ts';
import { parseConfig } from '../../../src/config/load.ts';

const NONCE = '0123456789abcdef';
const ENTRY = { id: 4, peer: { host: 'four', port: 6433 } };

function member(join: string): {
  invitations: Invitations;
  added: object[];
  secret: string;
  challenge?: string | undefined;
} {
  const config = parseConfig(readFileSync('config.example.yaml', 'utf8').replace('join: manual', join), 'pgmm.yaml');
  const { secret } = config.cluster;
  const added: object[] = [];
  const invitations = new Invitations(config, (entry) => Promise.resolve(void added.push(entry)));
  const { challenge } = acceptInvitation(secret, NONCE, invitations.invite(askToJoin(secret, NONCE))!);
  return { invitations, added, secret, challenge };
}

it('adds the very entry that was signed with the secret, once', async () => {
  const { invitations, added, secret, challenge = '' } = member('join: automatic');
  const signed = introduction(secret, challenge, ENTRY);
  const wrong = ['', introduction('another secret', challenge, ENTRY), signed.replace('four', 'five')];
  for (const query of wrong) expect(await invitations.introduce(query)).toBe(false);
  expect([await invitations.introduce(signed), await invitations.introduce(signed)]).toEqual([true, false]);
  expect(added).toEqual([ENTRY]);
});

it('adds nobody unless admin.join says so', async () => {
  const { invitations, secret, challenge } = member('');
  expect(challenge).toBeUndefined();
  expect(await invitations.introduce(introduction(secret, '', ENTRY))).toBe(false);
});
