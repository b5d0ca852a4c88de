import { describe, expect, it } from 'vitest';
import { joiningConfig, type JoinOptions } from '../../../src/cli/join/config.ts';
import { parseConfig } from '../../../src/config/load.ts';
import { splitNodes } from '../../../src/config/schema.ts';
import {
  acceptInvitation,
  invitationQuery,
  Invitations,
  type Invitation,
} from '../../../src/features/join/invitation.ts';
import { exampleConfig } from '../docs/pages.ts';

const NONCE = '0123456789abcdef';
const example = parseConfig(exampleConfig(), 'pgmm.yaml');
const { secret } = example.cluster;

/** The invitation of a cluster whose node 3 is a follower. */
function invitationWith(objection?: string): Invitation {
  const config = { ...example, ...splitNodes(example.nodes.map((one) => ({ ...one, follower: one.id === 3 }))) };
  const invitations = new Invitations(
    config,
    () => Promise.resolve(),
    undefined,
    () => objection,
  );
  return acceptInvitation(secret, NONCE, invitations.invite(invitationQuery(secret, NONCE))!);
}

function nodesFor(options: Partial<JoinOptions>, invitation: Invitation, replaces = false): readonly object[] {
  const machine = { address: '10.0.0.9', port: 6432, postgresHost: '/tmp', postgresPort: 5432, postgresUser: 'p' };
  const info = { invitation, secret, settings: [], hostLines: [] };
  return joiningConfig({ ...machine, config: 'pgmm.yaml', dataDir: '/data', ...options }, info, replaces).nodes;
}

describe("a new node's list of nodes", () => {
  it('has the followers, whose IDs are taken', () => {
    const nodes = nodesFor({}, invitationWith());
    expect(nodes).toMatchObject([{ id: 1 }, { id: 2 }, { id: 3, follower: true }, { id: 4 }]);
    expect(nodes.filter((entry) => 'follower' in entry)).toHaveLength(1);
    expect(() => nodesFor({ node: '3' }, invitationWith())).toThrow('node 3 already exists');
  });

  it('keeps the role of a follower that is replaced, also beside two nodes and a referee', () => {
    const nodes = nodesFor({ node: '3' }, { ...invitationWith(), hasReferee: true }, true);
    expect(nodes.at(-1)).toMatchObject({ id: 3, follower: true, peer: { host: '10.0.0.9' } });
  });

  it('is refused to a follower until the cluster is upgraded', () => {
    const { followers: _, ...ofLastRelease } = invitationWith();
    expect(() => nodesFor({ follower: true }, ofLastRelease)).toThrow('has not reached the protocol version');
    expect(() => nodesFor({ follower: true }, invitationWith('too early'))).toThrow('cannot add a follower: too early');
  });

  it('comes from an invitation whose voters have no field that the last release refuses', () => {
    expect(invitationWith().nodes.filter((entry) => 'follower' in entry)).toEqual([]);
  });
});
