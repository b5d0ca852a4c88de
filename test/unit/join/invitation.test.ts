import { expect, it } from 'vitest';
import { acceptInvitation, invitationQuery, addNodeQuery, Invitations } from '../../../src/features/join/invitation.ts';
import { parseConfig } from '../../../src/config/load.ts';
import { exampleConfig } from '../docs/pages.ts';

const NONCE = '0123456789abcdef';
const ENTRY = { id: 4, peer: { host: 'four', port: 6433 } };

function member(join: string): {
  invitations: Invitations;
  added: object[];
  admin: { join: string };
  secret: string;
  challenge?: string | undefined;
} {
  const config = parseConfig(exampleConfig().replace('access: token', `access: token, ${join}`), 'pgmm.yaml');
  const { secret } = config.cluster;
  const added: object[] = [];
  const invitations = new Invitations(config, (entry) => Promise.resolve(void added.push(entry)));
  const { challenge } = acceptInvitation(secret, NONCE, invitations.invite(invitationQuery(secret, NONCE))!);
  return { invitations, added, admin: config.admin, secret, challenge };
}

it('adds exactly the entry that was signed with the secret, once', async () => {
  const { invitations, added, secret, challenge = '' } = member('join: automatic');
  const signed = addNodeQuery(secret, challenge, ENTRY);
  const wrong = ['', addNodeQuery('another secret', challenge, ENTRY), signed.replace('four', 'five')];
  for (const query of wrong) expect(await invitations.addNode(query)).toBe(false);
  expect([await invitations.addNode(signed), await invitations.addNode(signed)]).toEqual([true, false]);
  expect(added).toEqual([ENTRY]);
});

it('offers no challenge unless admin.join allows it', () => {
  expect(member('join: manual').challenge).toBeUndefined();
});

it('refuses a correctly signed entry while a reload has made admin.join manual', async () => {
  const { invitations, added, admin, secret, challenge = '' } = member('join: automatic');
  const signed = addNodeQuery(secret, challenge, ENTRY);
  admin.join = 'manual';
  expect([await invitations.addNode(signed), added]).toEqual([false, []]);
  admin.join = 'automatic';
  expect(await invitations.addNode(signed)).toBe(true);
});
